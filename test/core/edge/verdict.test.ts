// Tests which failures of calls to objects count as an outage.

import { expect, it } from 'vitest'
import {
  CallLog,
  EVIDENCE_LIFETIME_MS,
  type FailureCause,
  findFailureCause,
  judge,
  OUTAGE_MIN_MS,
  type Outcome,
} from '../../../protocol/core/edge/verdict.ts'

const works = (object: string, atMs = 0): Outcome => ({
  part: 'rooms',
  object,
  method: 'fetch',
  atMs,
})

function keepsFailing(object: string, cause: FailureCause, caller = 0): Outcome[] {
  return [0, OUTAGE_MIN_MS].map((atMs) => ({
    ...works(object, atMs),
    failure: { cause, caller, sinceMs: atMs },
  }))
}

function several(count: number, create: (name: string, index: number) => Outcome | Outcome[]) {
  return Array.from({ length: count }, (_, index) => create(`room ${index}`, index)).flat()
}

const LATER_MS = OUTAGE_MIN_MS + 1
const BROKEN = keepsFailing('lobby', 'exception')

function judgeAfter(outcomes: Outcome[], nowMs = LATER_MS) {
  const log = new CallLog()
  log.merge({ outcomes, refusals: [] })
  return judge(log.evidence(nowMs))
}

it.each<[string, string, Outcome[]]>([
  ['ok', 'nobody uses them', []],
  ['unavailable', 'the only one throws', BROKEN],
  [
    'degraded',
    'one of three throws, however often',
    [...several(99, () => BROKEN), ...several(2, (name) => works(name))],
  ],
  [
    'degraded',
    'a deploy breaks all calls at once',
    several(50, (name) => keepsFailing(name, 'exception').slice(1)),
  ],
  [
    'unavailable',
    'they hang for three users',
    several(3, (name, user) => keepsFailing(name, 'timeout', user)),
  ],
  [
    'degraded',
    'many users overload one',
    several(50, (_, user) => keepsFailing('lobby', 'timeout', user)),
  ],
  ['degraded', 'one user overloads many', several(50, (name) => keepsFailing(name, 'overload'))],
  [
    'degraded',
    'one user sends bad requests to many',
    several(50, (name) => keepsFailing(name, 'rejection')),
  ],
  ['ok', 'the failed call works again', [...BROKEN, works('lobby', LATER_MS)]],
  ['ok', 'an old failure is reported late', [works('lobby', LATER_MS), ...BROKEN]],
  [
    'unavailable',
    'only another method works',
    [...BROKEN, { ...works('lobby', LATER_MS), method: 'revoke' }],
  ],
  [
    'unavailable',
    'they read but cannot store',
    [...keepsFailing('lobby', 'storage'), works('lobby', LATER_MS)],
  ],
])('rooms are %s if %s', (status, _, outcomes) => {
  expect(judgeAfter(outcomes)).toMatchObject({
    status: status === 'unavailable' ? status : 'ok',
    parts: { rooms: { status }, mail: { status: 'ok' } },
  })
})

it('forgets failures that have stopped', () => {
  expect(judgeAfter(BROKEN, LATER_MS + EVIDENCE_LIFETIME_MS).parts.rooms.status).toBe('ok')
})

it('judges each service by its own objects', () => {
  const inService = (service: string, outcomes: Outcome[]) =>
    outcomes.map((outcome): Outcome => ({ ...outcome, part: 'services', service }))
  const broken = inService('allowance', BROKEN)

  expect(
    judgeAfter([
      ...broken,
      ...inService(
        'allowance',
        several(9, (name) => works(name)),
      ),
    ]).status,
  ).toBe('ok')
  expect(
    judgeAfter([
      ...broken,
      ...inService(
        'users',
        several(9, (name) => works(name)),
      ),
    ]).reason,
  ).toBe('allowance objects are failing with exceptions (1 of 1 recently used)')
})

it.each([
  'too many unread bytes',
  'Durable Object is overloaded. Too many requests queued.',
  'Durable Object exceeded its CPU time limit and was reset.',
])('takes "%s" for an overload that users may have caused', (message) => {
  expect(findFailureCause(new Error(message))).toBe('overload')
})
