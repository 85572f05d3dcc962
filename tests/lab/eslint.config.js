// ESLint's settings for .ci/lint_new.py, which runs it from the root of the repository.

import js from '@eslint/js';
import globals from 'globals';

const pages = ['web/**', 'lab/lab/page/**', 'client/console/page/**', 'tools/site/**'];

export default [
  js.configs.recommended,
  { files: pages, languageOptions: { globals: globals.browser } },
  { ignores: pages, languageOptions: { globals: globals.node } },
  // The browser tests also contain functions that run in the page.
  { files: ['tests/lab/*.js'], languageOptions: { globals: globals.browser } },
];
