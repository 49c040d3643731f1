// Tests what a room reports to the metrics service and when, and which reports the room accepts
// from its members.

import { describe, expect, it } from 'vitest'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import type { ReportedLink } from '../../../../protocol/features/monitoring/client-report.ts'
import { NORMAL } from '../../../../protocol/features/monitoring/condition.ts'
import { computeClientQueues } from '../../../../protocol/features/monitoring/health.ts'
import {
  type RoomDetail,
  toLinkFields,
} from '../../../../protocol/features/monitoring/room-detail.ts'
import {
  LISTED_MEMBERS_MAX,
  type MonitoredMember,
  REPORT_MESSAGES_MAX,
  RoomMonitor,
} from '../../../../protocol/features/monitoring/room-monitor.ts'
import {
  buildTopology,
  distinctPeers,
  findPeer,
} from '../../../../protocol/features/monitoring/topology.ts'
import { idOf } from '../summaries.ts'

const EVERY_MS = 60_000
const SILENT = { native: true, delivered: 0, failed: 0, links: [] }

/** Returns a member with the address 100 + `number`. */
const member = (number: number): MonitoredMember => ({
  address: 100 + number,
  peer: idOf(number),
  joinedAtMs: 5,
  region: number % 2 === 0 ? 'weur' : 'unknown',
})
const link = (to: number, direct: boolean, roundTripMs?: number): ReportedLink => ({
  address: 100 + to,
  direct,
  roundTripMs,
})

function room(count: number) {
  const members = Array.from({ length: count }, (_, number) => member(number))
  const watch = new RoomMonitor(EVERY_MS)
  const says = (number: number, links: readonly ReportedLink[], nowMs = 1_000) =>
    watch.receive(100 + number, 'weur', { ...SILENT, links }, nowMs)
  const links = (nowMs = 2_000) =>
    (watch.takeSummary(members, nowMs).detail as RoomDetail).links.map(
      ([a, b, path, rttMs, oneSided]) => ({
        a,
        b,
        path,
        rttMs,
        oneSided,
      }),
    )

  return { watch, members, says, links }
}

describe('reports to the metrics service', () => {
  it('sends a report as soon as all members have reported, and then once per interval if it has news', () => {
    const { watch, members, says } = room(2)
    watch.takeSummary(members, 0)
    says(0, [link(1, true)])
    expect(watch.claimDueSummary(2, 1)).toBe(false)
    says(1, [link(0, true)])
    expect(watch.claimDueSummary(2, 2)).toBe(true)

    watch.takeSummary(members, 2)
    watch.receive(100, 'weur', { ...SILENT, isRoutine: true }, 2_000)
    expect(watch.claimDueSummary(2, 2 * EVERY_MS)).toBe(false)

    watch.takeSummary(members, 2 * EVERY_MS)
    says(0, [], 2 * EVERY_MS)
    expect([2.5, 3].map((at) => watch.claimDueSummary(2, at * EVERY_MS))).toEqual([false, true])
    expect(watch.claimDueSummary(0, 9 * EVERY_MS)).toBe(false)
  })

  it('reports the first refusal in each interval at once', () => {
    const { watch, members } = room(2)
    const isDueAfterRefusal = (nowMs: number) => {
      watch.takeSummary(members, nowMs)
      watch.countFailure('refused room-full', 1, nowMs)
      return watch.claimDueSummary(2, nowMs)
    }

    expect([1, 1.5, 2].map((at) => isDueAfterRefusal(at * EVERY_MS))).toEqual([true, false, true])
  })

  it('keeps routine counts until a member leaves', () => {
    const { watch, members } = room(3)
    watch.receive(100, 'weur', { ...SILENT, isRoutine: true, delivered: 1 }, 0)
    expect(watch.takeSummary(members, 1).counts).toBeUndefined()

    watch.removeMember(member(0), 'left', 2)
    expect(watch.takeSummary(members.slice(1), 2).counts).toEqual({ 'delivered weur': 1 })
    expect(watch.takeSummary([], 3 * EVERY_MS).gauges).toBeUndefined()
  })

  it('restores the newest copy of its state after hibernation, whichever note comes first', () => {
    const { watch } = room(2)
    const saveAfterMessage = (address: number) => {
      watch.count('messages')
      return JSON.stringify(watch.createNoteWithRoomState(address))
    }
    const notes = [saveAfterMessage(100), saveAfterMessage(101)]

    for (const order of [notes, notes.toReversed()]) {
      const woken = new RoomMonitor(EVERY_MS)
      for (const note of order) {
        woken.restoreNote(100, JSON.parse(note))
      }

      expect(woken.takeSummary([], EVERY_MS).counts?.messages).toBe(2)
    }
  })

  it('reports the size of a very large room, but lists only some of its members', () => {
    const { watch, members } = room(LISTED_MEMBERS_MAX + 5)
    const { gauges, detail } = watch.takeSummary(members, 1)
    expect(gauges).toEqual({ size: LISTED_MEMBERS_MAX + 5 })
    expect((detail as RoomDetail).members).toHaveLength(LISTED_MEMBERS_MAX)
  })
})

describe('links', () => {
  it('treats a link as direct if both ends report it as direct, and uses the shorter round-trip time', () => {
    const { says, links } = room(2)
    says(0, [link(1, true, 900)])
    says(1, [link(0, true, 30)])
    expect(links()).toEqual([{ a: 0, b: 1, path: 'direct', rttMs: 30, oneSided: false }])
  })

  it('treats a link as relayed if only one end reports it as direct', () => {
    const { says, links } = room(2)
    says(0, [link(1, true, 3)])
    says(1, [link(0, false)])
    expect(links()).toEqual([{ a: 0, b: 1, path: 'relay', rttMs: 3, oneSided: false }])
  })

  it('marks a link as one-sided if only one end reports it', () => {
    const { says, links } = room(3)
    says(2, [link(1, true, 3), link(1, true, 3), link(1, true, 3)])
    expect(links()).toEqual([{ a: 1, b: 2, path: 'direct', rttMs: 3, oneSided: true }])
  })

  it('ignores a link to the reporter itself or to an unknown address', () => {
    const { says, links } = room(2)
    says(0, [link(0, true, 3), link(77, true, 3)])
    expect(links()).toEqual([])
  })

  it('drops a link when one of its members leaves, or after seven intervals without a report', () => {
    const { watch, says, links } = room(2)
    says(0, [link(1, true)])
    says(1, [link(0, true)])
    expect(links(1_000 + 7 * EVERY_MS)).toHaveLength(1)
    expect(links(1_001 + 7 * EVERY_MS)).toEqual([])
    says(0, [link(1, true)], 10 * EVERY_MS)
    watch.removeMember(member(0), 'left', 10 * EVERY_MS)
    expect(links(10 * EVERY_MS)).toEqual([])
  })
})

describe('the status of peers', () => {
  const statusesOf = ({ watch, members }: ReturnType<typeof room>, nowMs: number) => {
    const detail = watch.takeSummary(members, nowMs).detail as RoomDetail
    return [
      ...distinctPeers([{ name: 'lobby', reportedAtMs: 0, detail }], nowMs).statusById.values(),
    ]
  }

  const DEGRADED = { ...NORMAL, status: 'degraded' } as const

  it('is healthy from the join, then what the peer says, and unknown after a long silence', () => {
    const lobby = room(3)
    expect(statusesOf(lobby, 10)).toEqual(['healthy', 'healthy', 'healthy'])

    lobby.says(0, [link(1, true, 9_000)])
    lobby.watch.receiveCondition(101, DEGRADED, 1_000)
    lobby.watch.receiveCondition(102, { ...NORMAL, status: 'unhealthy' }, 1_000)
    expect(statusesOf(lobby, 2_000)).toEqual(['healthy', 'degraded', 'unhealthy'])
    expect(statusesOf(lobby, 8 * EVERY_MS)).toEqual(['unknown', 'unknown', 'unknown'])
  })

  it('makes the room report only if it has changed, and at a limited rate', () => {
    const { watch } = room(1)
    const outcomes = Array.from({ length: 13 }, () => watch.receiveCondition(100, DEGRADED, 1_000))
    expect(outcomes).toEqual(['changed', ...Array(11).fill('unchanged'), 'rate-limited'])
  })

  it('includes a capped backlog, which ends when the peer leaves', () => {
    const { watch, members } = room(2)
    const queueDepth = { critical: 0, high: 5, normal: 2 ** 32 - 1, low: 0 }
    watch.receiveCondition(100, { status: 'healthy', queueDepth }, 1_000)
    expect(computeClientQueues(watch.takeSummary(members, 1_000).gauges ?? {})).toEqual({
      depth: 100_005,
      queueDepth: { ...queueDepth, normal: 100_000 },
      backloggedPeers: 1,
    })

    watch.removeMember(member(0), 'left', 2_000)
    expect(computeClientQueues(watch.takeSummary(members.slice(1), 2_000).gauges ?? {}).depth).toBe(
      0,
    )
    expect(watch.createNote(100).condition).toBeUndefined()
  })

  it('is disconnected for five periods after a lost connection, unless the peer has returned', () => {
    const lobby = room(1)
    for (const [number, departure] of (['lost', 'lost', 'left'] as const).entries()) {
      lobby.watch.removeMember(member(number), departure, 0)
    }

    expect(statusesOf(lobby, 1)).toEqual(['healthy', 'disconnected'])
    expect(statusesOf(lobby, 5 * EVERY_MS)).toEqual(['healthy'])
  })

  it('takes bounded space however many peers disconnect', () => {
    const { watch } = room(1)
    for (let number = 1; number < 500; number++) {
      watch.removeMember(member(number), 'lost', 0)
    }

    expect(JSON.stringify(watch.createNoteWithRoomState(100).room).length).toBeLessThan(2_500)
  })
})

it('shows the worse direction of a link, and omits what neither end has measured', () => {
  const { watch, members, says } = room(2)
  says(0, [{ ...link(1, true), jitterMs: 2, loss: 0.1, reliability: 1 }])
  says(1, [{ ...link(0, true), jitterMs: 7, reliability: 0.9 }])
  const { links } = watch.takeSummary(members, 2_000).detail as RoomDetail
  expect(links[0]?.[5]).toStrictEqual({ jitterMs: 7, loss: 0.1, reliability: 0.9 })
})

it('joins the two ends of a link between groups, and marks one that only one end claims', () => {
  const idText = (number: number) => peerIdText(idOf(number))
  const groupOf = (number: number, neighbours: number[], roundTripMs: number) => {
    const monitor = new RoomMonitor(EVERY_MS, { isGroup: true })
    const outside = neighbours.map((each) => ({ peer: idText(each), direct: true, roundTripMs }))
    monitor.receive(100 + number, 'weur', SILENT, 1_000, outside)
    const detail = monitor.takeSummary([member(number)], 1_000).detail as RoomDetail

    return { name: `group ${number}`, reportedAtMs: 1_000, detail }
  }

  const groups = [groupOf(0, [1], 30), groupOf(1, [0], 20), groupOf(2, [0, 0, 2], 10)]

  expect(buildTopology(() => groups, 10).links).toHaveLength(2)
  expect(findPeer(groups, idText(0), 0).links).toEqual([
    { peer: idText(1), path: 'direct', rttMs: 20, oneSided: false },
    { peer: idText(2), path: 'direct', rttMs: 10, oneSided: true },
  ])
})

describe('reports from a member', () => {
  it('ignores reports that come too often', () => {
    const { says } = room(2)
    expect(Array.from({ length: 6 }, () => says(0, [], 1_000))).not.toContain(false)
    expect(says(0, [], 1_000 + EVERY_MS / 2 - 1)).toBe(false)
    expect(says(1, [], 1_001)).toBe(true)
    expect(says(0, [], 1_000 + EVERY_MS / 2)).toBe(true)
  })

  it('limits the number of messages that one member can report', () => {
    const { watch, members } = room(2)
    watch.receive(100, 'weur', { ...SILENT, delivered: 0, failed: 0xffff_ffff }, 1)
    watch.receive(
      101,
      'weur',
      { ...SILENT, delivered: 3 * REPORT_MESSAGES_MAX, failed: REPORT_MESSAGES_MAX },
      1,
    )

    const { counts } = watch.takeSummary(members, EVERY_MS)
    expect(counts?.['undelivered weur']).toBeCloseTo(1.25 * REPORT_MESSAGES_MAX)
    expect(counts?.['delivered weur']).toBeCloseTo(0.75 * REPORT_MESSAGES_MAX)
  })
})

it('lists a UUID as the user id of every member, but bounds the size that long user ids add to a report', () => {
  const { watch, members } = room(LISTED_MEMBERS_MAX)
  const detailWith = (userId?: string) =>
    watch.takeSummary(
      members.map((each) => ({ ...each, userId })),
      0,
    ).detail as RoomDetail

  const bytesWith = (userId?: string) =>
    new TextEncoder().encode(JSON.stringify(detailWith(userId))).length
  const userId = crypto.randomUUID()
  expect(detailWith(userId).members.at(-1)?.[4]).toEqual({ userId, status: 'healthy' })
  expect(bytesWith('語'.repeat(160)) - bytesWith()).toBeLessThan(250_000)
})

it('lists the quality of the first 2,000 links of a room that has more', () => {
  const { watch, members, says } = room(100)
  for (const number of members.keys()) {
    const others = [...members.keys()].filter((other) => other !== number)
    says(
      number,
      others.map((other) => ({ ...link(other, true), jitterMs: 3 })),
    )
  }

  const { links } = watch.takeSummary(members, 2_000).detail as RoomDetail
  expect(links.map(toLinkFields).filter(({ quality }) => quality?.jitterMs)).toHaveLength(2_000)
})
