// Keeps the totals of docs/original-designs.md true to its rows, and their evidence in CI.

import { expect, it } from 'vitest'
import { read } from '../../../scripts/repository/repository-files.ts'
import { LANES } from '../../ci-runs.ts'
import { SUITES } from '../../suites.ts'

const page = read('docs/original-designs.md')
const tables = page.slice(page.indexOf('## Joining and the mesh'))
const rows = tables.split('\n').filter((line) => /^\| \d+ \| /.test(line))

/** In the order of the totals' columns. A row counts under the last marker that it contains. */
const MARKERS = [
  '',
  '**Differs',
  '**Partial** by decision',
  '**Partial** until it runs at Cloudflare',
  '**Partial**, a missed goal',
  '**Left out',
]

it('lists each system once', () => {
  const numbers = rows.map((row) => Number.parseInt(row.slice(2), 10)).sort((a, b) => a - b)

  expect(numbers).toEqual(rows.map((_, index) => index + 1))
})

it('says why each partial row is partial', () => {
  const unexplained =
    /\*\*Partial(?!\*\*( by decision| until it runs at Cloudflare|, a missed goal))/

  expect(rows.filter((row) => unexplained.test(row))).toEqual([])
})

it('opens with the totals of its rows', () => {
  const columns = rows.map((row) => MARKERS.findLastIndex((marker) => row.includes(marker)))
  const counts = MARKERS.map((_, column) => columns.filter((each) => each === column).length)

  expect(/^(\| \d+ )+\|$/m.exec(page)?.[0]).toBe(`| ${[rows.length, ...counts].join(' | ')} |`)
})

const testsInCi = [...SUITES.standard, ...SUITES.integration]

it('cites a test that CI runs for every system', () => {
  const citations = [
    ...testsInCi.map((file) => `(../${file})`),
    ...Object.values(LANES)
      .flat()
      .map((run) => `\`long ${run.replace(/ \d+$/, '')}\``),
  ]

  expect(rows.filter((row) => !citations.some((each) => row.includes(each)))).toEqual([])
})

it('has the demo and the playground in CI', () => {
  expect(testsInCi).toContain('test/project/cli/start/demo.faults.test.ts')
  expect(testsInCi).toContain('test/dashboard/playground.browser.test.ts')
})
