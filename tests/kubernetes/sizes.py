"""The sizes of a run."""

from dataclasses import dataclass, field


@dataclass(frozen=True)
class Sizes:
    """Each field is a flag of the command line."""

    api_servers: int = field(default=1, metadata={"help": "API servers under the workload"})
    pods: int = field(default=20_000, metadata={"help": "pods of 7 kB, in `pods`"})
    swap_mib: int = field(default=1024, metadata={"help": "MiB in etcd, in `swap`"})
    store_mib: int = field(
        default=200, metadata={"help": "MiB in the store, in the other scenarios with a fault"}
    )
