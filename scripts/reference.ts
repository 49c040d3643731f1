// `npm run reference` generates docs/reference/ from the source, except for the list of errors. It
// also generates the edge's OpenAPI document.

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { withCore } from '../workers/app/core-feature.ts'
import { formatOpenApi } from '../workers/app/openapi.ts'
import * as features from '../workers/features.ts'
import { root } from './paths.ts'
import { generatePages } from './reference/pages.ts'

for (const [path, text] of generatePages()) {
  writeFileSync(join(root, path), text)
}

writeFileSync(join(root, 'workers/app/openapi.txt'), formatOpenApi(withCore(features)))
