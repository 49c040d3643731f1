// Keeps the totals of docs/original-designs.md true to its rows.

import { expect, it } from 'vitest'
import { read } from '../../../scripts/repository/repository-files.ts'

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
