// This has a file of its own, because listing the long runs imports most of the simulations.

import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { compileCache, root } from '../../../scripts/paths.ts'
import { read } from '../../../scripts/repository/repository-files.ts'
import { LANES, ONE_PROGRAM } from '../../ci-runs.ts'

const listed = execFileSync(process.execPath, ['scripts/long-tests.ts'], {
  cwd: root,
  encoding: 'utf8',
  // The test processes have compiled most of those modules already.
  env: { ...process.env, NODE_COMPILE_CACHE: compileCache },
})

it('gives every long run a size in test/ci-runs.ts', () => {
  const runs = [...listed.matchAll(/^\S+ --\S+/gm)].map(([run]) => run)
  const inCi = Object.values(LANES)
    .flat()
    .flatMap((entry) => {
      const [feature, ...words] = entry.split(' ')
      return words.filter((word) => word.startsWith('--')).map((name) => `${feature} ${name}`)
    })

  const programOf = (run: string) => ONE_PROGRAM.find((name) => run.startsWith(`${name} `)) ?? run
  const started = new Set(inCi.map(programOf))
  const unlisted = runs.filter((run) => !started.has(programOf(run)))
  const unknown = inCi.filter((run) => !runs.includes(run))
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
