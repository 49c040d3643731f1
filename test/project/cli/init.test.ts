// Tests the README that `waypost init` writes. first-app.build.test.ts runs the whole command.

import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { writeReadme } from '../../../cli/init.ts'
import { root } from '../../../scripts/paths.ts'

let folder: string
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'waypost-init-'))
})
afterEach(() => rmSync(folder, { recursive: true }))

it('writes a README whose links lead to pages of the documentation', () => {
  writeReadme({ name: 'my-app', folder })
  const readme = readFileSync(join(folder, 'README.md'), 'utf8')
  const pages = [...readme.matchAll(/\(node_modules\/waypost\/(.+?)\)/g)].map(([, page]) => page)

  expect(pages).toContain('docs/README.md')
  expect(pages.filter((page = '') => !existsSync(join(root, page)))).toEqual([])
})

it.each(['README.md', 'readme.txt'])('keeps an existing %s', (name) => {
  writeFileSync(join(folder, name), 'Mine')
  writeReadme({ name: 'my-app', folder })

  expect(readdirSync(folder)).toEqual([name])
  expect(readFileSync(join(folder, name), 'utf8')).toBe('Mine')
})
