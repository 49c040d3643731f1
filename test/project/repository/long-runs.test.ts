// This has a file of its own, because listing the long runs imports most of the simulations.

import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { dist, root } from '../../../scripts/paths.ts'
import { read } from '../../../scripts/repository/repository-files.ts'
import { LANES, LEFT_OUT } from '../../ci-runs.ts'

const listed = execFileSync(process.execPath, ['scripts/long-tests.ts'], {
  cwd: root,
  encoding: 'utf8',
  // The test processes have compiled most of those modules already.
  env: { ...process.env, NODE_COMPILE_CACHE: join(dist, 'compile-cache') },
})

it('CI starts every long run, unless test/ci-runs.ts gives a reason', () => {
  const runs = [...listed.matchAll(/^\S+ --\S+/gm)].map(([run]) => run)
  const entries = [...Object.values(LANES), ...Object.values(LEFT_OUT)].flat()
  const names = entries.map((entry) => entry.replace(/ \d+$/, ''))
  const covers = (name: string, run: string) => `${run} `.startsWith(`${name} `)

  const unlisted = runs.filter((run) => !names.some((name) => covers(name, run)))
  const unknown = names.filter((name) => !runs.some((run) => covers(name, run)))
  expect({ unlisted, unknown }).toEqual({ unlisted: [], unknown: [] })
})

it('the list of long runs includes all those that the nightly workflow starts', () => {
  const jobs = [...read('.github/workflows/nightly.yml').matchAll(/^ {10}- (.+)$/gm)]
  expect(jobs.length).toBeGreaterThan(0)

  for (const [, job = ''] of jobs) {
    const [feature, first = '--', ...others] = job.split(' ')
    for (const run of [first, ...others]) {
      expect(listed).toContain(`\n${feature} ${run}`)
    }
  }
})
