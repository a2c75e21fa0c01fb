// ESLint's recommended rules, for modules that run in Node.js.

const { configs } = require("@eslint/js");
const { nodeBuiltin } = require("globals");

module.exports = [configs.recommended, { languageOptions: { globals: nodeBuiltin } }];
