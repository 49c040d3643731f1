// Tests that the configuration of a local Worker, which has its secrets, never stays on the disk.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import type { WorkerOptions } from '../../support/servers/workerd.ts'

const LAUNCHER = new URL('../../support/servers/workerd.ts', import.meta.url).href

it.each([
  ['the process exits during the start', {}, 0],
  ['workerd cannot be spawned', { INVALID: '\0' }, 1],
])('deletes the configuration if %s', (_, env, expectedStatus) => {
  const folder = mkdtempSync(join(tmpdir(), 'launcher-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))

  const options: WorkerOptions = {
    resolveFrom: import.meta.dirname,
    env,
    port: 0,
    stateFolder: join(folder, 'state'),
    modules: { 'worker.js': 'export default {}' },
    config: {
      name: 'test',
      compatibility_date: '2025-01-01',
      compatibility_flags: [],
      durable_objects: { bindings: [] },
      vars: {},
    },
  }

  const script = `
    const { launchWorker } = await import(${JSON.stringify(LAUNCHER)})
    launchWorker(${JSON.stringify(options)})
    process.exit(0)`
  const { status } = spawnSync(process.execPath, ['--input-type=module', '--eval', script], {
    env: { ...process.env, TMPDIR: folder, TEMP: folder },
  })

  expect(status).toBe(expectedStatus)
  expect(readdirSync(folder)).toEqual(['state'])
})
