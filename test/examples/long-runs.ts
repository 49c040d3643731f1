// Tests deploying the examples, as far as that is possible without a Cloudflare account, and sends
// a large file through the workspace. Run `npm run build` first.

import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { EXAMPLES } from '../../cli/examples.ts'
import { root } from '../../scripts/paths.ts'
import type { LongRunResult, LongRuns } from '../support/long-run.ts'
import { ExampleApp } from './example-app.ts'

async function deployAll(): Promise<LongRunResult> {
  const faults: string[] = []
  const counts: Record<string, string> = {}

  // The Next.js example is not deployed to Cloudflare.
  for (const example of EXAMPLES.filter((name) => name !== 'nextjs')) {
    const app = new ExampleApp(example)
    try {
      if (example !== 'edge') {
        await app.run('vite', 'build')
      }

      const output = await app.run('wrangler', 'deploy', '--dry-run')
      counts[example] = /Total Upload: (.*)/.exec(output)?.[1] ?? ''
    } catch (error) {
      faults.push(`${example}: ${error}`)
    }

    app.remove()
  }

  return { faults, counts }
}

function sendLargeFile(megabytes: number): LongRunResult {
  const args = [join(root, 'node_modules/vitest/vitest.mjs'), 'run', 'test/examples/workspace']
  const env = { ...process.env, FILE_MB: `${megabytes}` }
  const { status } = spawnSync(process.execPath, args, { cwd: root, env, stdio: 'inherit' })

  return {
    faults: status === 0 ? [] : ['the tests of the workspace failed'],
    counts: { megabytes },
  }
}

export const runs: LongRuns = {
  /** Runs `wrangler deploy --dry-run` for each example. */
  deploy: { run: deployAll },
  /** Runs the tests of the workspace with a file of `size` megabytes. */
  file: { size: 200, run: sendLargeFile },
}
