// scripts/console.sh installs these packages below the target directory.
const js = require('@eslint/js');
const globals = require('globals');

const MARKUP_SINKS = ['innerHTML', 'outerHTML', 'insertAdjacentHTML'];

module.exports = [
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: ['error', 'always', { null: 'ignore' }],
      'max-lines-per-function': ['error', 70],
      'no-eval': 'error',
      'no-restricted-properties': ['error', ...MARKUP_SINKS.map((property) => ({ property, message: 'Use dom.js.' }))],
      'no-shadow': 'error',
      'no-var': 'error',
      'prefer-const': 'error',
    },
  },
  { files: ['**/*.mjs'], languageOptions: { globals: globals.node } },
];
