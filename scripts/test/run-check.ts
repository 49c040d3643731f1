// Runs lint or the type check beside the tests. It gets a low priority, so that it mostly uses the
// time in which the tests wait for a server or for each other.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { constants, setPriority } from 'node:os'
import { root } from '../paths.ts'

export interface Check {
  /** The name of an npm script, and of its file in scripts/. */
  readonly script: 'lint' | 'typecheck'
  readonly args: readonly string[]
}

export async function runCheck({ script, args }: Check) {
  const child = spawn(process.execPath, [`scripts/${script}.ts`, ...args], { cwd: root })
  process.once('exit', () => child.kill())

  let output = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (text: string) => {
      output += text
    })
  }

  // The compilers that it starts inherit its priority.
  if (child.pid !== undefined) {
    setPriority(child.pid, constants.priority.PRIORITY_BELOW_NORMAL)
  }

  const [status] = await once(child, 'close')
  return { hasPassed: status === 0, output }
}
