// Tests that `waypost dev --host` is refused wherever Vite does not stand in front of the edge.

import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { dev } from '../../../cli/dev/dev.ts'
import { Project } from '../../../cli/project.ts'

it('refuses `--host` without a page for Vite, before it has written anything', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-host-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))

  const defaults = { folder: undefined, port: undefined, edgePort: undefined, isCloud: false }
  const starting = dev(new Project(folder), { ...defaults, isShared: true })

  await expect(starting).rejects.toThrow('`--host` works only while Vite serves')
  expect(readdirSync(folder)).toEqual([])
})
