// The example applications that ship in the package for `npx waypost init` to copy.

import { readdirSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

/** The built file is one folder deeper than its source. */
const PATH = import.meta.url.endsWith('.ts') ? '../examples' : '../../examples'
export const EXAMPLES_FOLDER = fileURLToPath(new URL(PATH, import.meta.url))

export const EXAMPLES = readdirSync(EXAMPLES_FOLDER, { withFileTypes: true })
  .filter((entry) => entry.isDirectory())
  .map(({ name }) => name)
