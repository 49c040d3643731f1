// Tests the rules that decide which logins have ended, and who gets which identity secret.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { DAY_MS, MINUTE_MS } from '../../../protocol/core/base/units.ts'
import {
  ABANDONED_MAX,
  abandonedVersions,
  admitVisit,
  ENDED_LOGINS_MAX,
  finishReplacement,
  hasEnded,
  isReplacing,
  LOGIN_RECENT_MS,
  type Logins,
  NO_LOGINS,
  REPLACEMENT_MS,
  withAllLoginsEnded,
  withLoginEnded,
} from '../../../protocol/features/users/logins.ts'

const replace = (logins: Logins, loggedInAtMs: number, nowMs = loggedInAtMs) =>
  admitVisit(logins, { loggedInAtMs, nowMs, wantsReplacement: true })

it('stays bounded during ten years of daily sign-outs, and lets no login come back', () => {
  const days = Array.from({ length: 3_650 }, (_, day) => (day + 1) * DAY_MS)

  const logins = days.reduce((logins, dayMs) => withLoginEnded(logins, dayMs), NO_LOGINS)

  expect(logins.endedMs).toHaveLength(ENDED_LOGINS_MAX)
  expect(days.every((dayMs) => hasEnded(logins, dayMs))).toBe(true)
  expect(hasEnded(logins, 3_600 * DAY_MS + 1)).toBe(false)
})

it('lets only a recent login begin a replacement, which it may then repeat for an hour', () => {
  expect(replace(NO_LOGINS, 1, 2 + LOGIN_RECENT_MS)).toBe('not-recent')

  const begun = replace(NO_LOGINS, 1) as Logins

  expect(replace(begun, 1, 1 + REPLACEMENT_MS)).toBe(begun)
  expect(replace(begun, 1, 2 + REPLACEMENT_MS)).toBe('not-recent')
})

it('names a bounded number of abandoned versions', () => {
  let logins = replace(NO_LOGINS, 1) as Logins
  expect(abandonedVersions(logins)).toEqual([])
  expect(abandonedVersions(replace(logins, 2) as Logins)).toEqual([2])

  for (let login = 2; login < 100; login++) {
    logins = replace(logins, login) as Logins
  }

  expect(abandonedVersions(logins)).toHaveLength(ABANDONED_MAX)
})

it('refuses a visit without a login time once any login has ended', () => {
  const visit = { wantsReplacement: false, nowMs: 5 }

  expect(admitVisit(NO_LOGINS, visit)).toMatchObject({ isUntracked: true })
  expect(admitVisit(withLoginEnded(NO_LOGINS, 1), visit)).toBe('untracked')
  expect(admitVisit(withAllLoginsEnded(NO_LOGINS, 1), visit)).toBe('untracked')
})

it('never revives a login, and never gives the next secret to two logins', async () => {
  const kinds = ['log in', 'end', 'end all', 'begin', 'finish'] as const
  const steps = fc.array(fc.record({ kind: fc.constantFrom(...kinds), pick: fc.nat(3) }), {
    maxLength: 60,
    size: 'max',
  })

  await fc.assert(
    fc.property(steps, (steps) => {
      let logins = NO_LOGINS
      let nowMs = 1
      const all = [nowMs]
      const ended = new Set<number>()
      const holders = new Map<number, number>()

      for (const { kind, pick } of steps) {
        nowMs += MINUTE_MS
        const login = all.at(-1 - (pick % all.length)) as number

        if (kind === 'log in') {
          all.push(nowMs)
        } else if (kind === 'end') {
          logins = withLoginEnded(logins, login)
          ended.add(login)
        } else if (kind === 'end all') {
          logins = withAllLoginsEnded(logins, nowMs)
          all.forEach(ended.add, ended)
        } else if (kind === 'finish' && isReplacing(logins, login, nowMs)) {
          logins = finishReplacement(logins, login)
          expect(holders.get(logins.version)).toBe(login)
        } else if (kind === 'begin' && !isReplacing(logins, login, nowMs)) {
          const outcome = replace(logins, login, nowMs)
          if (typeof outcome !== 'string') {
            logins = outcome
            const version = logins.replacement?.version as number
            expect(holders.has(version)).toBe(false)
            holders.set(version, login)
            all.filter((each) => each !== login).forEach(ended.add, ended)
          }
        }

        expect(new Set(all.filter((each) => hasEnded(logins, each)))).toEqual(ended)
      }
    }),
  )
})
