// Builds the Worker that wrangler.toml names as `main`. wrangler runs this before it deploys or
// serves this repository. The result is what `waypost deploy` generates for an application without
// a site: the package's edge, with the optional features that FEATURES lists.

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { edgeConfig, listDisabledClasses } from '../cli/local-edge/local-edge.ts'
import { workerSource } from '../cli/worker/worker-config.ts'
import { buildEdge } from './build-edge.ts'
import { dist } from './paths.ts'
import { enabledFeatures } from './wrangler-vars.ts'

await buildEdge()

const { vars, optional } = edgeConfig()
const features = enabledFeatures(vars.FEATURES?.toString())
const dormantClasses = listDisabledClasses(optional, features)

const folder = join(dist, 'worker')
const source = workerSource(folder, {
  features,
  dormantClasses,
  functions: undefined,
  hasSite: false,
})

mkdirSync(folder, { recursive: true })
writeFileSync(join(folder, 'worker.js'), source)
