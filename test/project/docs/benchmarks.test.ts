// Checks the arithmetic behind the published benchmark results, and that the results page shows
// exactly what was recorded.

import { describe, expect, it } from 'vitest'
import { inTurns } from '../../../bench/benchmark.ts'
import { isMet, summarizeRatios } from '../../../bench/report.ts'
import { CHART, PAGE, RESULTS, type Result, renderPage } from '../../../bench/results-page.ts'
import { read, readJson } from '../../../scripts/repository/repository-files.ts'

const result: Result = {
  name: 'mail/one',
  title: 'Storing one message',
  unit: 'ms',
  samples: { Waypost: [2, 9, 20], Other: [1, 10, 10] },
  goals: [{ max: 1.5, relativeTo: 'Other' }, { max: 9 }],
  date: '2026-01-02',
  commit: 'abc1234',
  machine: 'a laptop',
}

describe('the benchmarks', () => {
  it('rotate the order of the contestants from run to run', async () => {
    let order = ''
    await inTurns(['a', 'b', 'c'], 3, async (name) => (order += name))
    expect(order).toBe('abcbcacab')
  })

  it('judge a goal by the median of the paired ratios, and not by the ratio of the medians', () => {
    expect(summarizeRatios(result, 'Other')).toBe('2.00 (0.90–2.00)')
    expect(result.goals.map((goal) => isMet(result, goal))).toEqual([false, true])
  })

  it('publish missed goals, and leave out rows that the page does not ask for', () => {
    const page = 'Before\n<!-- results headline: mail -->\nold\n<!-- end -->\nAfter'
    const { files, shown } = renderPage(page, [result, { ...result, name: 'mailbox' }])
    expect(shown).toEqual([result])
    expect(files.get(PAGE)).toContain('at most 1.5 × Other: **missed**<br>at most 9 ms: met')
    expect(files.get(PAGE)).toMatch(
      /^Before\n.*on 2026-01-02 at commit abc1234, using a laptop.*\nAfter\n$/s,
    )
    expect(files.get(PAGE)).not.toContain('old')
    expect(files.get(CHART)).toMatch(/2\.00 ×.* Other.*class="loss"/s)
  })

  it('say in the table and in the chart when a machine could not provide the whole scenario', () => {
    const page = '<!-- results headline: mail -->\n<!-- end -->'
    const { files } = renderPage(page, [{ ...result, caveats: ['without NATs'] }])
    expect(files.get(PAGE)).toContain('Storing one message<br>**Measured without NATs.**')
    expect(files.get(CHART)).toMatch(/Storing one message \*.*\* In a simplified setup/s)
  })

  it('have a table for each section of the results page', () => {
    const withoutTable = read(PAGE).match(/<!-- results .*-->(?!\s+\|)/g)
    expect(withoutTable).toBeNull()
  })

  it('have a results page and a chart that match the recorded results', () => {
    for (const [path, text] of renderPage(read(PAGE), readJson(RESULTS)).files) {
      expect(read(path), `Run \`node bench/publish.ts\` to regenerate ${path}`).toBe(text)
    }
  })
})
