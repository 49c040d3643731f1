// Tests that a long-running command explains why it stops when nobody has asked it to.

import { spawn } from 'node:child_process'
import { text } from 'node:stream/consumers'
import { expect, it } from 'vitest'

const MODULE_URL = new URL('../../../cli/stop-signal.ts', import.meta.url).href

/** It tells its parent when it is ready, and gives up after ten seconds. */
const COMMAND = `
  const { stopSignal } = await import(${JSON.stringify(MODULE_URL)})
  const timer = setTimeout(() => {}, 10_000)
  stopSignal().then(() => clearTimeout(timer))
  console.log('ready')
`

const PARENT = `
  const flags = ['--input-type=module', '--eval', ${JSON.stringify(COMMAND)}]
  const stdio = ['ignore', 'pipe', 'inherit']
  const command = require('node:child_process').spawn(process.execPath, flags, { stdio })
  command.stdout.once('data', () => process.exit())
`

it('says that it stops because its parent has ended', async () => {
  const parent = spawn(process.execPath, ['--eval', PARENT])

  expect(await text(parent.stderr)).toContain('the process that started this command has ended')
})
