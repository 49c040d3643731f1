// Checks the settings in wrangler.toml before a deploy, and lists the invalid ones. Secrets cannot
// be read from here; if one is invalid, the edge reports that in response to every request.
//
// node scripts/check-settings.ts [wrangler.toml]

import { join } from 'node:path'
import { unstable_readConfig } from 'wrangler'
import { root } from './paths.ts'
import { problemsInVars } from './wrangler-vars.ts'

const { vars } = unstable_readConfig({ config: process.argv[2] ?? join(root, 'wrangler.toml') })
const problems = problemsInVars(vars)
for (const problem of problems) {
  process.stderr.write(`settings: ${problem}\n`)
}
if (problems.length > 0) {
  process.exit(1)
}
