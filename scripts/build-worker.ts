// Builds the Worker that wrangler.toml names as `main`. wrangler runs this before it deploys or
// serves this repository. It is the package's edge, with the optional features that FEATURES lists.

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buildEdge, rootConfig } from './build-edge.ts'
import { dist } from './paths.ts'
import { enabledFeatures } from './wrangler-vars.ts'

await buildEdge()

const features = enabledFeatures(rootConfig.vars.FEATURES?.toString())
const lines = [
  "import { edge } from '../edge/index.js'",
  "export * from '../edge/objects.js'",
  ...features.map((name) => `export * from '../edge/feature-${name}.js'`),
  'export default edge()',
]

mkdirSync(join(dist, 'worker'), { recursive: true })
writeFileSync(join(dist, 'worker', 'worker.js'), `${lines.join('\n')}\n`)
