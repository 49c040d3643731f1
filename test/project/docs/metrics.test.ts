// Compares the metrics in the code with those in the documents and in the alert rules.

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { root } from '../../../scripts/paths.ts'

const read = (path: string) => readFileSync(join(root, path), 'utf8')
const namesIn = (text: string) => new Set(text.match(/waypost_[a-z_]+[a-z]/g) ?? [])

const written = new Set(
  globSync('workers/**/*.ts', { cwd: root })
    .flatMap((path) => [...read(path).matchAll(/(waypost_[a-z_]+)[':]/g)])
    .map(([, name]) => name as string),
)

it('lists exactly the existing metrics in docs/operations.md', () => {
  expect(written.size).toBeGreaterThan(15)
  const documented = namesIn(read('docs/operations.md'))
  expect([...written].filter((name) => !documented.has(name))).toEqual([])
  const unknown = [...documented].filter((name) => !written.has(name) && name !== 'waypost_network')
  expect(unknown).toEqual([])
})

it('uses only existing metrics in docs/alerts.yml', () => {
  const named = [...namesIn(read('docs/alerts.yml'))].map((name) =>
    name.replace(/_(bucket|sum|count)$/, ''),
  )
  expect(named.length).toBeGreaterThan(4)
  expect(named.filter((name) => !written.has(name))).toEqual([])
})
