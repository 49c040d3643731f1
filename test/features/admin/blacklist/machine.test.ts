// Tests the blacklist machine: which offences lead to a ban, how long it lasts, when offences
// expire, and how many peers it stores.

import { describe, expect, it } from 'vitest'
import { type PeerId, peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { BAN_WEIGHT_MIN } from '../../../../protocol/features/admin/blacklist/limits.ts'
import {
  BAN_LENGTHS_MS,
  type BlacklistEffect,
  BlacklistMachine,
  OFFENCE_HALF_LIFE_MS,
  type Offender,
} from '../../../../protocol/features/admin/blacklist/machine.ts'
import {
  mostSevere,
  OFFENCES,
  OFFENDERS_COUNTED_MAX,
  OffenceCounter,
  type OffenceCounts,
  offenceWeight,
  REPORT_WEIGHT_MIN,
  toOffence,
} from '../../../../protocol/features/admin/blacklist/offences.ts'

const bytesOf = (n: number) =>
  new Uint8Array(32).fill(n & 0xff).map((b, i) => (i === 0 ? n >> 8 : b))
const idOf = (n: number) => peerIdText(bytesOf(n))
const MALLORY = idOf(1)
const NOW = 1_000_000_000
const DAY = 86_400_000

const reportOffences = (
  machine: BlacklistMachine,
  nowMs: number,
  counts: OffenceCounts,
  id: PeerId = MALLORY,
) => machine.receive({ kind: 'offences', id, counts }, nowMs)
const newBans = (effects: readonly BlacklistEffect[]) =>
  effects.flatMap((effect) => (effect.kind === 'banned' ? [effect.ban] : []))
const banPeer = (
  machine: BlacklistMachine,
  nowMs: number,
  untilMs: number | null = null,
  id = MALLORY,
) => machine.receive({ kind: 'ban', id, details: { reason: 'admin', untilMs } }, nowMs)

describe('the blacklist machine', () => {
  it('bans a peer for one minute after a single flood', () => {
    const machine = new BlacklistMachine()
    const [ban] = newBans(reportOffences(machine, NOW, { flooding: 1 }))
    expect(ban).toEqual({
      id: MALLORY,
      reason: 'flooding',
      source: 'automatic',
      sinceMs: NOW,
      untilMs: NOW + 60_000,
      offences: { flooding: 1 },
    })

    expect(machine.findBan(MALLORY, NOW + 59_999)).toEqual(ban)
    expect(machine.findBan(MALLORY, NOW + 60_000)).toBeUndefined()
    expect(machine.listBans(NOW + 60_000)).toEqual([])
  })

  it('halves the weight of small offences every ten minutes', () => {
    const machine = new BlacklistMachine()
    const slips = { malformed: 30 }
    expect(newBans(reportOffences(machine, NOW, slips))).toEqual([])
    expect(newBans(reportOffences(machine, NOW + 3 * OFFENCE_HALF_LIFE_MS, slips))).toEqual([])
    expect(
      newBans(reportOffences(machine, NOW + 3 * OFFENCE_HALF_LIFE_MS + 1, slips)),
    ).toMatchObject([{ reason: 'malformed' }])
    const behind = new BlacklistMachine()
    reportOffences(behind, NOW, slips)
    expect(
      newBans(reportOffences(behind, NOW - 10 * OFFENCE_HALF_LIFE_MS, { malformed: 1 })),
    ).toEqual([])
  })

  it('bans a repeat offender for longer each time, up to a day', () => {
    const machine = new BlacklistMachine()
    let nowMs = NOW

    for (const termMs of [...BAN_LENGTHS_MS, BAN_LENGTHS_MS.at(-1) as number]) {
      const [ban] = newBans(reportOffences(machine, nowMs, { flooding: 1 }))
      expect(ban?.untilMs).toBe(nowMs + termMs)
      nowMs += Math.min(termMs, DAY - 1)

      if (termMs === DAY) {
        nowMs += 1
      }
    }

    // An administrator cuts the last ban short, so that the peer is banned more times than there
    // are entries in `BAN_LENGTHS_MS`.
    banPeer(machine, nowMs - DAY, nowMs - DAY + 5)
    expect(newBans(reportOffences(machine, nowMs - DAY + 5, { flooding: 1 }))[0]?.untilMs).toBe(
      nowMs + 5,
    )
  })

  it('shortens the next ban by one step for each day without a ban', () => {
    const machine = new BlacklistMachine()
    for (let n = 0; n < 3; n++) {
      reportOffences(machine, NOW + n * 4_000_000, { flooding: 1 })
    }

    const lastMs = NOW + 2 * 4_000_000
    expect(machine.findBan(MALLORY, lastMs)?.untilMs).toBe(lastMs + BAN_LENGTHS_MS[2])
    const [again] = newBans(reportOffences(machine, lastMs + DAY, { flooding: 1 }))
    expect(again?.untilMs).toBe(lastMs + DAY + BAN_LENGTHS_MS[2])
    const later = lastMs + DAY + 10 * DAY
    expect(newBans(reportOffences(machine, later, { flooding: 1 }))[0]?.untilMs).toBe(
      later + BAN_LENGTHS_MS[0],
    )
  })

  it('does not extend a ban for offences that are committed during the ban', () => {
    const machine = new BlacklistMachine()
    reportOffences(machine, NOW, { flooding: 1 })
    expect(newBans(reportOffences(machine, NOW + 1, { flooding: 5 }))).toEqual([])
    expect(machine.findBan(MALLORY, NOW + 2)?.untilMs).toBe(NOW + 60_000)
  })

  it('never changes the length of a manual ban, whatever the peer does', () => {
    const machine = new BlacklistMachine()
    const details = { reason: 'admin', untilMs: null, note: 'why' } as const
    expect(newBans(machine.receive({ kind: 'ban', id: MALLORY, details }, NOW))).toEqual([
      { id: MALLORY, source: 'admin', sinceMs: NOW, offences: {}, ...details },
    ])
    expect(newBans(banPeer(machine, NOW))[0]).not.toHaveProperty('note')
    expect(reportOffences(machine, NOW + 1, { flooding: 9 })).toEqual([])
    expect(machine.findBan(MALLORY, NOW + 1_000 * DAY)).toMatchObject({ source: 'admin' })
    banPeer(machine, NOW, NOW + 5)
    expect(machine.findBan(MALLORY, NOW + 5)).toBeUndefined()
  })

  it('forgets the earlier bans of a peer when its entry is removed', () => {
    const machine = new BlacklistMachine()
    reportOffences(machine, NOW, { flooding: 1 })
    expect(machine.receive({ kind: 'unban', id: MALLORY }, NOW + 1)).toEqual([
      { kind: 'unbanned', id: MALLORY },
      { kind: 'forget', id: MALLORY },
    ])
    expect(machine.findBan(MALLORY, NOW + 1)).toBeUndefined()
    expect(machine.receive({ kind: 'unban', id: MALLORY }, NOW + 2)).toEqual([
      { kind: 'notBanned', id: MALLORY },
    ])
    expect(newBans(reportOffences(machine, NOW + 3, { flooding: 1 }))[0]?.untilMs).toBe(
      NOW + 3 + 60_000,
    )
  })
})

describe('the storage of the blacklist machine', () => {
  it('restores banned peers from storage, and stores nothing for a minor offence', () => {
    const machine = new BlacklistMachine()
    expect(reportOffences(machine, NOW, { malformed: 1 })).toEqual([])
    const kept = reportOffences(machine, NOW, { flooding: 1 }).flatMap((effect) =>
      effect.kind === 'store' ? [JSON.parse(JSON.stringify(effect.offender)) as Offender] : [],
    )
    expect(banPeer(machine, NOW, null, idOf(2)).map(({ kind }) => kind)).toEqual([
      'banned',
      'store',
    ])
    machine.receive({ kind: 'unban', id: idOf(2) }, NOW)
    const again = new BlacklistMachine(kept)
    expect(again.listBans(NOW)).toEqual(machine.listBans(NOW))
    expect(newBans(reportOffences(again, NOW + 60_000, { flooding: 1 }))[0]?.untilMs).toBe(
      NOW + 60_000 + 600_000,
    )
  })

  it('evicts the peers with the oldest offences first when it is full, and evicts previously banned peers last', () => {
    const machine = new BlacklistMachine([], 3)
    const [struck, one, other, third, fourth] = [1, 2, 3, 4, 5].map(idOf) as [PeerId, ...PeerId[]]
    const slips = (id?: PeerId) =>
      newBans(reportOffences(machine, NOW, { malformed: 18 }, id)).length

    for (let n = 3; n > 0; n--) {
      reportOffences(machine, NOW - n * 10_000_000, { flooding: 1 }, struck)
    }

    expect([one, other, one, third].map(slips)).toEqual([0, 0, 0, 0])

    // Both peers are now reported for the third time, but the machine has forgotten the earlier
    // reports about `other`.
    expect([slips(one), slips(other), slips(other)]).toEqual([1, 0, 0])
    reportOffences(machine, NOW, { flooding: 1 }, third)
    expect(reportOffences(machine, NOW, { flooding: 1 }, fourth)).toContainEqual({
      kind: 'forget',
      id: struck,
    })
  })

  it('restores every ban made by an administrator, even if there are more than its capacity allows', () => {
    const before = new BlacklistMachine()
    const kept = [1, 2].flatMap((n) =>
      banPeer(before, NOW, null, idOf(n)).flatMap((effect) =>
        effect.kind === 'store' ? [effect.offender] : [],
      ),
    )

    const machine = new BlacklistMachine(kept, 1)
    banPeer(machine, NOW, null, idOf(1))
    expect(machine.listBans(NOW)).toHaveLength(2)
  })

  it('evicts the least serious offenders when it is full, and never evicts a ban by an administrator', () => {
    const machine = new BlacklistMachine([], 3)
    banPeer(machine, NOW, null, idOf(10))
    reportOffences(machine, NOW, { flooding: 1 }, idOf(11))

    for (let n = 20; n < 40; n++) {
      reportOffences(machine, NOW, { malformed: 1 }, idOf(n))
    }

    expect(machine.listBans(NOW).map(({ id }) => id)).toEqual([idOf(10), idOf(11)])
    expect(
      reportOffences(machine, NOW, { flooding: 1 }, idOf(12)).some(({ kind }) => kind === 'forget'),
    ).toBe(false)
    banPeer(machine, NOW, null, idOf(13))
    expect(machine.listBans(NOW).map(({ id }) => id)).toEqual([idOf(10), idOf(12), idOf(13)])
    banPeer(machine, NOW, null, idOf(14))
    expect(banPeer(machine, NOW, null, idOf(15))).toEqual([{ kind: 'full' }])
    expect(machine.listBans(NOW)).toHaveLength(3)
    expect(newBans(banPeer(machine, NOW, NOW + 9, idOf(14)))).toHaveLength(1)
  })
})

describe('offences', () => {
  it('every offence has a weight, and the kind with the highest total weight is reported as the reason', () => {
    for (const reason of OFFENCES) {
      expect(offenceWeight({ [reason]: 1 })).toBeGreaterThan(0)
    }

    expect(mostSevere({ malformed: 7, forged: 1 })).toBe('forged')
    expect(mostSevere({ malformed: 9, forged: 1 })).toBe('malformed')
    expect(['rate-limited', 'slow-receiver', 'toString', 'stale'].map(toOffence)).toEqual(
      Array(4).fill(undefined),
    )
    expect(['wrong-signature', 'wrong-key', 'malformed'].map(toOffence)).toEqual([
      'forged',
      'forged',
      'malformed',
    ])
  })

  it('the offence counter reports a peer when its offences reach a threshold', () => {
    const offences = new OffenceCounter()
    const [mallory, alice] = [bytesOf(1), bytesOf(2)]
    expect(offences.count(mallory, 'flooding')).toEqual({ peer: mallory, counts: { flooding: 1 } })
    const needed = REPORT_WEIGHT_MIN / offenceWeight({ malformed: 1 })
    for (let n = 1; n < needed; n++) {
      expect(offences.count(mallory, 'malformed')).toBeUndefined()
      if (n < 4) {
        expect(offences.count(alice, 'malformed')).toBeUndefined()
      }
    }

    expect(offences.count(mallory, 'malformed')).toEqual({
      peer: mallory,
      counts: { malformed: needed },
    })
    expect(offences.count(mallory, 'malformed')).toBeUndefined()
    expect((BAN_WEIGHT_MIN / REPORT_WEIGHT_MIN) % 1).toBe(0)
  })

  it('the offence counter evicts the oldest peer when it tracks too many', () => {
    const offences = new OffenceCounter()
    for (let n = 0; n < 9; n++) {
      offences.count(bytesOf(0), 'malformed')
    }

    for (let n = 1; n <= OFFENDERS_COUNTED_MAX; n++) {
      offences.count(bytesOf(n), 'malformed')
    }

    expect(offences.count(bytesOf(0), 'malformed')).toBeUndefined()
  })
})
