// Tests deploying the examples, as far as that is possible without a Cloudflare account.
// Run `npm run build` first.

import { EXAMPLES } from '../../cli/examples.ts'
import type { LongRunResult, LongRuns } from '../support/long-run.ts'
import { ExampleApp } from './example-app.ts'

/** The Next.js example is not deployed to Cloudflare. */
const DEPLOYED = EXAMPLES.filter((name) => name !== 'nextjs')

async function deploy(count: number): Promise<LongRunResult> {
  const faults: string[] = []
  const counts: Record<string, string> = {}

  for (const example of DEPLOYED.slice(0, count)) {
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

export const runs: LongRuns = {
  /** Runs `wrangler deploy --dry-run` for the first `size` examples. */
  deploy: { size: DEPLOYED.length, run: deploy },
}
