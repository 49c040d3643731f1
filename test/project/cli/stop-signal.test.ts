// Tests what a long-running command does when the process that started it ends.

import { spawn } from 'node:child_process'
import { text } from 'node:stream/consumers'
import { expect, it } from 'vitest'

const MODULE_URL = new URL('../../../cli/stop-signal.ts', import.meta.url).href

/** It tells its parent when it is ready, and ends by itself a second after it was orphaned. */
const COMMAND = `
  const { stopSignal } = await import(${JSON.stringify(MODULE_URL)})
  process.stdin.resume().on('end', () => setTimeout(() => console.error('still running'), 1_000))
  stopSignal().then(() => process.exit())
  console.log('ready')
`

const PARENT = `
  const flags = ['--input-type=module', '--eval', ${JSON.stringify(COMMAND)}]
  const stdio = ['pipe', 'pipe', 'inherit']
  const command = require('node:child_process').spawn(process.execPath, flags, { stdio })
  command.stdout.once('data', () => process.exit())
`

function runOrphan(env: NodeJS.ProcessEnv): Promise<string> {
  return text(spawn(process.execPath, ['--eval', PARENT], { env }).stderr)
}

it.concurrent('stops with npm, and says why', async () => {
  const output = await runOrphan({ npm_command: 'exec' })
  expect(output).toContain('the process that started this command has ended')
})

it.concurrent('outlives any other parent, such as a script that has used `nohup`', async () => {
  expect(await runOrphan({})).toContain('still running')
})
