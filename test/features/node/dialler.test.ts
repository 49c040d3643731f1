// Tests when a finder dials the addresses that its sources report.

import { expect, it } from 'vitest'
import { Dialler, type DiallerEffect } from '../../../protocol/features/node/dialler.ts'
import { REDIAL_MS, SOURCE_PERIOD_MS } from '../../../protocol/features/node/limits.ts'

const ADDRESS = '10.0.0.7:4000'

function createDialler() {
  const found = new Set<string>()
  const dialler = new Dialler<string>({ isWanted: (peer) => !found.has(peer), random: () => 0.5 })
  const report = (source: string, addresses: string[]) =>
    dialler.receive({ kind: 'reported', source, addresses }, 0)

  return { dialler, found, report }
}

function findAttempt(effects: readonly DiallerEffect[]) {
  return effects.find((effect) => effect.kind === 'dial')?.attempt
}

it('dials an address once for all sources, until none reports it', () => {
  const { dialler, report } = createDialler()
  const attempt = findAttempt(report('dns', [ADDRESS]))!
  expect(report('list', [ADDRESS])).toEqual([])

  report('dns', [])
  dialler.receive({ kind: 'failed', attempt, cause: 'refused' }, 0)
  const second = findAttempt(dialler.receive({ kind: 'wake' }, REDIAL_MS))!
  expect(second.source).toBe('list')

  report('list', [])
  dialler.receive({ kind: 'failed', attempt: second, cause: 'refused' }, REDIAL_MS)
  expect(dialler.receive({ kind: 'wake' }, SOURCE_PERIOD_MS)).toEqual([])
})

it('backs off, and reports only the first failure', () => {
  const { dialler, report } = createDialler()
  const seconds: number[] = []
  const problems = [
    ...dialler.receive(
      { kind: 'failed', attempt: findAttempt(report('dns', [ADDRESS]))!, cause: 'refused' },
      0,
    ),
  ]

  for (let nowMs = 0; nowMs < 100_000; nowMs += REDIAL_MS) {
    const attempt = findAttempt(dialler.receive({ kind: 'wake' }, nowMs))
    if (attempt !== undefined) {
      seconds.push(nowMs / 1_000)
      problems.push(...dialler.receive({ kind: 'failed', attempt, cause: 'refused' }, nowMs))
    }
  }

  expect(seconds).toEqual([1, 3, 7, 15, 31, 61, 91])
  expect(problems).toMatchObject([{ kind: 'unreachable', cause: 'refused' }])
})

it('dials again only when the peer at an address is lost', () => {
  const { dialler, found, report } = createDialler()
  dialler.receive(
    { kind: 'reached', attempt: findAttempt(report('dns', [ADDRESS]))!, peer: 'ada' },
    0,
  )
  found.add('ada')
  expect(dialler.receive({ kind: 'wake' }, SOURCE_PERIOD_MS)).toEqual([])

  found.delete('ada')
  expect(dialler.receive({ kind: 'wake' }, SOURCE_PERIOD_MS)).toMatchObject([{ kind: 'dial' }])
})

it('reports an invalid address, and dials the others', () => {
  expect(createDialler().report('dns', ['no address', ADDRESS])).toMatchObject([
    { kind: 'invalidAddress', source: 'dns', text: 'no address' },
    { kind: 'dial' },
  ])
})
