// Runs the real build in a copy of the repository with all features removed. The test fails if a build script, the CLI or the dashboard
// depends on a feature. The other removal tests delete the features one by one.

// @module-tag slow

import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { root } from '../../scripts/paths.ts'
import { copyWithout, featuresOf } from './copy-without.ts'

const LAYERS = ['cli', 'client', 'workers', 'durable-objects']

it('builds the client, the CLI, the edge and the dashboard with all features removed', () => {
  const copy = copyWithout(featuresOf(LAYERS), LAYERS)
  onTestFinished(() => rmSync(copy, { recursive: true, force: true }))
  for (const name of ['dashboard', 'scripts', 'tsconfig.build.json'])
    cpSync(join(root, name), join(copy, name), { recursive: true })

  const options = { cwd: copy, encoding: 'utf8', timeout: 100_000 } as const
  const { status, stdout, stderr } = spawnSync(process.execPath, ['scripts/build.ts'], options)
  expect(status, stdout + stderr).toBe(0)
  for (const file of ['client/index.js', 'client/index.d.ts', 'cli/index.js', 'edge/index.js'])
    expect(existsSync(join(copy, 'dist', file)), file).toBe(true)
})
