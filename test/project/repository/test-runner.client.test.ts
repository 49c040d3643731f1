// Checks that `npm test` cannot overlook a failure or a skip, by running Vitest on faulty tests.

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { dist, repositoryPath } from '../../../scripts/paths.ts'
import {
  describeSkips,
  type FileResult,
  failedFiles,
  failUndeclaredSkips,
} from '../../../scripts/test/results.ts'
import { runVitest } from '../../../scripts/test/run-vitest.ts'

const FIXTURES = {
  passing: `it('passes', () => console.log('noise'))`,
  failing: `it('fails', () => { console.log('a clue'); expect(1).toBe(2) })`,
  hook: `describe('suite', () => { beforeAll(() => { throw new Error('no edge') }); it('never runs', () => {}) })`,
  unhandled: `it('leaks', () => { Promise.reject(new Error('lost')); return new Promise(setImmediate) })`,
  crashing: `it('crashes', () => process.kill(process.pid, 'SIGKILL'))`,
  skipping: `
    it('unexplained', { skip: true }, () => {})
    it('optional', { skip: true, meta: { missing: 'SeaweedFS' } }, () => {})
    describe('TURN', { skip: true, meta: { missing: 'coturn' } }, () => it('relays', () => {}))`,
}

mkdirSync(dist, { recursive: true })
const folder = mkdtempSync(join(dist, 'runner-'))
const pathOf = (name: string) => join(folder, `${name}.test.js`)

const results: FileResult[] = []
const resultsOf = (name: keyof typeof FIXTURES) =>
  results.filter(({ file }) => file === repositoryPath(pathOf(name)))

beforeAll(async () => {
  const config = join(folder, 'vitest.config.js')
  writeFileSync(
    config,
    `export default ${JSON.stringify({ test: { dir: folder, globals: true } })}`,
  )

  for (const [name, source] of Object.entries(FIXTURES)) {
    writeFileSync(pathOf(name), source)
  }

  await runVitest({
    config,
    files: Object.keys(FIXTURES).map(pathOf).map(repositoryPath),
    cases: 'sample',
    logPath: join(folder, 'log'),
    onResult: (result) => results.push(result),
  })
})
afterAll(() => rmSync(folder, { recursive: true }))

it('keeps the output of a file only if it failed', () => {
  expect(resultsOf('passing')).toMatchObject([{ passed: 1, failures: [], output: '' }])
  expect(resultsOf('failing')).toMatchObject([
    { failures: [{ title: 'fails' }], output: 'a clue\n' },
  ])
})

it('reports a failed hook as a failure, and not its tests as skipped', () => {
  const failures = [{ details: expect.stringContaining('no edge') }]
  expect(resultsOf('hook')).toMatchObject([{ failures, skips: [] }])
})

it('repeats the files that failed, crashed or left an error unhandled', () => {
  const expected = ['crashing', 'failing', 'hook', 'unhandled'].map(pathOf).map(repositoryPath)
  expect(failedFiles(results)).toEqual(expected)
})

it('names each skipped test and its reason', () => {
  expect(describeSkips(results).join('\n')).toMatch(
    /without a reason.*unexplained.*SeaweedFS.*optional.*coturn.*TURN > relays/s,
  )
})

it('fails every skip in strict mode, except those that are declared optional', () => {
  expect(resultsOf('skipping').map(failUndeclaredSkips)).toMatchObject([
    {
      failures: [{ title: 'unexplained' }, { title: 'TURN > relays' }],
      skips: [{ title: 'optional' }],
    },
  ])
})
