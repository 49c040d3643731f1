// Tests when closed documents sync, and in which order.

import { expect, it } from 'vitest'
import { DAY_MS } from '../../../../protocol/core/base/units.ts'
import {
  BackgroundSchedule,
  type ClosedDocument,
  planRound,
  type RoundOutcome,
} from '../../../../protocol/features/documents/background-sync.ts'
import { DOCUMENT_IDLE_MS } from '../../../../protocol/features/documents/limits.ts'

const TODAY = 1_000
const REFRESH = { dateMs: TODAY * DAY_MS, isRefresh: true, isDataSaverOn: false }

function closed(id: string, days: number[], fields?: Partial<ClosedDocument>) {
  return {
    id,
    days,
    openedAtMs: Math.max(...days) * DAY_MS,
    checkedAtMs: undefined,
    hasUnsentEdits: false,
    isReportedDeleted: false,
    ...fields,
  }
}

function upToDate(count: number) {
  return Array.from({ length: count }, (_, index) =>
    closed(`${index}`, [TODAY - 1], { checkedAtMs: REFRESH.dateMs - index }),
  )
}

it("a new device syncs unsent edits, last week's documents, the most used, and then the rest", () => {
  const documents = [
    closed('old', [1, 2, 3]),
    closed('rare', [970]),
    closed('frequent', [950, 960]),
    closed('recent', [995]),
    closed('unsent', [1], { hasUnsentEdits: true }),
  ]

  expect(planRound(documents, REFRESH).ids).toEqual(['unsent', 'recent', 'frequent', 'rare', 'old'])
  expect(planRound(documents, { ...REFRESH, isDataSaverOn: true }).ids).not.toContain('old')
})

it('refreshes five of 500 unchanged documents, and none between refreshes', () => {
  expect(planRound(upToDate(500), REFRESH).ids).toEqual(['0', '1', '2', '499', '498'])
  expect(planRound(upToDate(500), { ...REFRESH, isRefresh: false }).ids).toEqual([])
})

it('syncs a document that another device has opened, unless that date is in the future', () => {
  const checked = { checkedAtMs: (TODAY - 2) * DAY_MS }
  const documents = [closed('past', [TODAY - 1], checked), closed('future', [TODAY + 9], checked)]

  expect(planRound(documents, { ...REFRESH, isRefresh: false }).ids).toEqual(['past'])
})

it('lets no document expire at the edge while its user is never away for over 180 days', () => {
  const documents = upToDate(100)
  const idleMs = DOCUMENT_IDLE_MS.read('DOCUMENT_IDLE_MS', undefined)
  let { dateMs } = REFRESH

  for (const absentDays of [89, 180, 30, 30, 30, 180, 180]) {
    dateMs += absentDays * DAY_MS
    expect(documents.filter(({ checkedAtMs = 0 }) => dateMs - checkedAtMs > idleMs)).toEqual([])

    for (let hasBacklog = true; hasBacklog;) {
      const round = planRound(documents, { ...REFRESH, dateMs })
      hasBacklog = round.hasBacklog

      for (const document of documents.filter(({ id }) => round.ids.includes(id))) {
        document.checkedAtMs = dateMs
      }
    }
  }
})

it('backs off after failures, paces a backlog, refreshes hourly, and stops when refused', () => {
  const schedule = new BackgroundSchedule()
  const playRound = (outcome: RoundOutcome) => {
    const atMs = schedule.wakeAtMs ?? 0
    const [round] = schedule.receive({ kind: 'wake' }, atMs)
    schedule.receive({ kind: 'roundEnded', outcome }, atMs)

    return `${atMs / 1_000} s: ${round?.isRefresh ? 'refresh' : 'sync'}`
  }

  schedule.receive({ kind: 'used' }, 0)
  const outcomes: RoundOutcome[] = ['failed', 'failed', 'backlog', 'done', 'refused']

  expect(outcomes.map(playRound)).toEqual([
    '3 s: refresh',
    '33 s: refresh',
    '93 s: refresh',
    '153 s: sync',
    '3693 s: refresh',
  ])

  expect(schedule.wakeAtMs).toBeUndefined()
})
