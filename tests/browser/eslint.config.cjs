// Run from the repository's root. This is CommonJS because only `require` finds packages through NODE_PATH.
const { configs } = require('@eslint/js');
const globals = require('globals');

module.exports = [
  configs.recommended,
  { rules: { eqeqeq: 'error', 'no-var': 'error', 'prefer-const': 'error' } },
  {
    files: ['console/assets/*.js'],
    languageOptions: { globals: globals.browser },
    rules: {
      'no-console': 'error',
      'no-eval': 'error',
      'no-implied-eval': 'error',
      'no-new-func': 'error',
    },
  },
  // Tests pass functions to the browser.
  { files: ['tests/browser/*.{cjs,mjs}'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
