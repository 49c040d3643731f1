// Tests deploying the examples, as far as that is possible without a Cloudflare account, and sends
// a large file through the workspace. Run `npm run build` first.

import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { EXAMPLES } from '../../cli/examples.ts'
import { root } from '../../scripts/paths.ts'
import type { LongRunResult, LongRuns } from '../support/long-run.ts'
import { ExampleApp } from './example-app.ts'

const COLD_START_RATIO_MAX = 1.5

async function deployAll(): Promise<LongRunResult> {
  const faults: string[] = []
  const counts: Record<string, string> = {}
  for (const example of EXAMPLES) {
    const app = new ExampleApp(example)
    try {
      await app.run('vite', 'build')
      const output = await app.run('waypost', 'deploy', 'dist', '--dry-run')
      counts[example] = /Total Upload: (.*)/.exec(output)?.[1] ?? ''
    } catch (error) {
      faults.push(`${example}: ${error}`)
    }
    app.remove()
  }
  return { faults, counts }
}

/**
 * Measures the cold starts of the deployed Worker and of an empty Worker alternately, and compares
 * their best times.
 */
async function compareColdStarts(rounds: number): Promise<LongRunResult> {
  const app = new ExampleApp('functions')
  await app.run('waypost', 'deploy', '--dry-run')
  app.write('empty.js', 'export default { fetch: () => new Response() }')
  app.write(
    'empty.json',
    JSON.stringify({ name: 'empty', main: 'empty.js', compatibility_date: '2026-10-23' }),
  )
  const workers = ['.waypost/deploy/wrangler.json', 'empty.json'].map((config, at) => ({
    config,
    bundle: `${at}.bundle`,
    times: [] as number[],
  }))
  for (const { config, bundle } of workers)
    await app.run('wrangler', 'deploy', '--dry-run', '--config', config, '--outfile', bundle)
  for (let round = 0; round < rounds; round++)
    for (const { config, bundle, times } of workers) {
      await app.run(
        'wrangler',
        'check',
        'startup',
        '--config',
        config,
        '--worker',
        bundle,
        '--outfile',
        'profile.json',
      )
      const { startTime, endTime } = JSON.parse(
        readFileSync(join(app.folder, 'profile.json'), 'utf8'),
      )
      times.push(Math.round((endTime - startTime) / 1_000))
    }
  app.remove()
  const [ours = [], empty = []] = workers.map(({ times }) => times)
  const ratio = Math.min(...ours) / Math.min(...empty)
  return {
    faults:
      ratio > COLD_START_RATIO_MAX
        ? [`the cold start takes more than ${COLD_START_RATIO_MAX} times that of an empty Worker`]
        : [],
    counts: {
      'site and edge, ms': ours,
      'empty Worker, ms': empty,
      'ratio of the best': ratio.toFixed(2),
    },
  }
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
  /** Runs `npx waypost deploy dist --dry-run` for each example. */
  deploy: { run: deployAll },
  /** Runs `wrangler check startup`. `size` is the number of rounds. */
  startup: { size: 5, run: compareColdStarts },
  /** Runs the tests of the workspace with a file of `size` megabytes. */
  file: { size: 200, run: sendLargeFile },
}
