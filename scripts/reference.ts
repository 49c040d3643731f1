// `npm run reference` generates docs/reference/ from the source, except for the list of errors.

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { root } from './paths.ts'
import { generatePages } from './reference/pages.ts'

for (const [path, text] of generatePages()) {
  writeFileSync(join(root, path), text)
}
