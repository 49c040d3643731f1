// Runs Vitest in a child process. Everything that it and the tests' servers print goes to a log,
// while the results come back as messages from reporter.ts.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { root } from '../paths.ts'
import { EMPTY_RESULT, type FileResult } from './results.ts'

const VITEST = join(root, 'node_modules', 'vitest', 'vitest.mjs')
const REPORTERS = ['--reporter=default', '--reporter=./scripts/test/reporter.ts']
const LOG_TAIL_LENGTH = 4_000

interface VitestRun {
  /** The path of Vitest's configuration. */
  readonly config: string
  readonly files: readonly string[]
  /** See test/support/cases.ts. */
  readonly cases: 'sample' | 'all'
  readonly logPath: string
  onResult(result: FileResult): void
}

/** Resolves when Vitest has ended. If it crashes or leaves out a file, that is a failed result. */
export async function runVitest({
  config,
  files,
  cases,
  logPath,
  onResult,
}: VitestRun): Promise<void> {
  const log = openSync(logPath, 'w')
  const vitest = fork(
    VITEST,
    ['run', `--config=${config}`, '--allowOnly=false', ...REPORTERS, ...files],
    {
      cwd: root,
      stdio: ['ignore', log, log, 'ipc'],
      env: {
        ...process.env,
        WAYPOST_TEST_CASES: cases,
        NO_COLOR: '1',
        WRANGLER_SEND_METRICS: 'false',
      },
    },
  )

  closeSync(log)
  process.once('exit', () => vitest.kill())

  const unreported = new Set<string | undefined>(files)
  let hasFailures = false
  vitest.on('message', (result: FileResult) => {
    unreported.delete(result.file)
    hasFailures ||= result.failures.length > 0
    onResult(result)
  })

  const [status, signal] = await once(vitest, 'close')
  const hasNotStarted = unreported.size === files.length
  const isUnexplained = status !== 0 && !hasFailures && unreported.size === 0
  if (hasNotStarted || isUnexplained) {
    const failure = {
      title: 'the run is incomplete',
      details: `It ended with ${signal ?? status}.`,
    }
    const output = readFileSync(logPath, 'utf8').slice(-LOG_TAIL_LENGTH)
    onResult({ ...EMPTY_RESULT, failures: [failure], output })
    return
  }

  for (const file of unreported) {
    const failure = { title: 'no result', details: 'Its process ended before its tests did.' }
    onResult({ ...EMPTY_RESULT, file, failures: [failure] })
  }
}
