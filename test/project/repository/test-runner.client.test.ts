// Checks that the summary cannot overlook a failure or a skip, by running Vitest on faulty tests.

import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { dist, root } from '../../../scripts/paths.ts'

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

beforeAll(() => {
  const reporters = [join(root, 'scripts/test/reporter.ts')]
  const config = { root: folder, test: { globals: true, silent: 'passed-only', reporters } }
  writeFileSync(join(folder, 'vitest.config.js'), `export default ${JSON.stringify(config)}`)

  for (const [name, source] of Object.entries(FIXTURES)) {
    writeFileSync(join(folder, `${name}.test.js`), source)
  }
})
afterAll(() => rmSync(folder, { recursive: true }))

function npmTest(...args: string[]) {
  const command = ['scripts/test.ts', '--config', join(folder, 'vitest.config.js'), ...args]
  const { status, stdout } = spawnSync(process.execPath, command, { cwd: root, encoding: 'utf8' })
  const failures = stdout.match(/(?<=^FAILED \S+\/)\w+\.test.*/gm)?.sort()

  return { status, stdout, failures }
}

it('names what failed, crashed or was skipped, and shows only the output of failures', () => {
  const { status, stdout, failures } = npmTest()

  expect(status).toBe(1)
  expect(failures).toEqual([
    'crashing.test.js: no result',
    'failing.test.js: fails',
    'hook.test.js: setup or cleanup',
  ])
  expect(stdout).toContain('FAILED with an unhandled error: lost')
  expect(stdout).toMatch(/SeaweedFS.*optional.*coturn.*TURN > relays.*a reason.*unexplained/s)
  expect(stdout).toContain('a clue')
  expect(stdout).not.toMatch(/noise|hook.test.js: suite > never runs/)

  const report = JSON.parse(readFileSync(join(folder, 'dist/test-report.json'), 'utf8'))
  expect(report).toMatchObject(
    Object.keys(FIXTURES).map(() => ({ durationMs: expect.any(Number) })),
  )
})

it('fails every skip in strict mode, except those that are declared optional', () => {
  expect(npmTest('--strict', 'skipping')).toMatchObject({
    status: 1,
    failures: [
      'skipping.test.js: TURN > relays (skipped)',
      'skipping.test.js: unexplained (skipped)',
    ],
  })
})

it('does not count the tests that a name leaves out as skipped', () => {
  const { status, stdout } = npmTest('--all', '--strict', 'passing', 'failing', '-t', 'passes')

  expect(stdout).toMatch(/^1 passed, 0 failed$/m)
  expect(status).toBe(0)
})

it('fails if no test has the name', () => {
  expect(npmTest('passing', '-t', 'misspelt').status).toBe(1)
})
