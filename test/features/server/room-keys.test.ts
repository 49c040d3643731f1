// The backend's records of who has which key of a room's document, with the ACLs faked.

import { describe, expect, it, vi } from 'vitest'
import { ROTATION_RETRY_MS, RoomKeys } from '../../../client/features/server/member/room-keys.ts'
import type { RoomAcl } from '../../../client/features/server/member/room-log.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import type { Payer } from '../../../protocol/core/edge/allowance/payer.ts'
import type { GroupRole } from '../../../protocol/features/documents/entry.ts'
import type { RoomKeyName } from '../../../protocol/features/documents/room-key.ts'
import {
  UNDELAYED_ROTATIONS_MAX,
  UNPAID_ROTATIONS_MAX,
} from '../../../protocol/features/server/key-holders.ts'

const PAYER = 7

class Backend {
  readonly rows = new Map<string, Uint8Array>()
  readonly acls = new Map<string, { epoch: number; roles: GroupRole[] }>()
  readonly unreachable = new Set<string>()
  readonly connections = { total: 0, open: 0, peak: 0 }
  readonly safeguarded = new Set<string>()
  readonly pay = vi.fn((_payer: Payer) => {})
  restoreId = ''
  nowMs = DAY_MS
  alarmAtMs = Infinity
  keys = this.start()

  start(): RoomKeys {
    return new RoomKeys({
      host: {
        store: {
          read: (from, to, limit) =>
            this.#listKeys(from, to, limit).map((key) => ({
              key,
              bytes: this.rows.get(key) as Uint8Array,
            })),
          write: (changes) => {
            for (const [key, value] of changes) {
              value === undefined ? this.rows.delete(key) : this.rows.set(key, value)
            }
          },
        },
        safeguard: {
          addRoom: async (room) => void this.safeguarded.add(room),
          rooms: async () => [...this.safeguarded],
        },
        restoreId: this.restoreId,
      },
      nowMs: () => this.nowMs,
      runCharged: (task) => task((payer) => this.pay(payer)),
      wakeAt: (atMs) => {
        this.alarmAtMs = Math.min(this.alarmAtMs, atMs)
      },
      hasDocument: async (room) => this.acls.has(room),
      withAcl: (room, work) => this.#connect(room, work),
      deriveSeed: async ({ generation }, role) => utf8(`${generation} ${role}`),
    })
  }

  grant(userId: string, role: GroupRole, room = 'board', denied?: RoomKeyName) {
    return this.keys.grant({ room, userId, role, denied, payer: PAYER })
  }

  epochOf(room = 'board'): number | undefined {
    return this.acls.get(room)?.epoch
  }

  async ringAlarm(): Promise<void> {
    this.nowMs = this.alarmAtMs
    this.alarmAtMs = Infinity
    await this.keys.rotateDue()
  }

  #listKeys(from: string, to: string, limit: number | undefined): string[] {
    // Most reads ask for one key, and some tests have thousands.
    if (to === `${from} `) {
      return this.rows.has(from) ? [from] : []
    }

    return [...this.rows.keys()]
      .filter((key) => key >= from && key < to)
      .sort()
      .slice(0, limit)
  }

  async #connect<Result>(room: string, work: (acl: RoomAcl) => Promise<Result>) {
    if (this.unreachable.has(room)) {
      throw new Error('unreachable')
    }

    const state = this.acls.get(room) ?? { epoch: 0, roles: [] }
    this.acls.set(room, state)
    const acl: RoomAcl = {
      get epoch() {
        return { id: room, generation: `${room} ${state.epoch}`, roles: state.roles }
      },
      async addGroup(role) {
        state.roles = [...new Set([...state.roles, role])]
      },
      async rotate() {
        state.epoch += Math.min(1, state.roles.length)
        state.roles = []
      },
    }

    const { connections } = this
    connections.total += 1
    connections.open += 1
    connections.peak = Math.max(connections.peak, connections.open)

    return work(acl).finally(() => {
      connections.open -= 1
    })
  }
}

it('gives a room of 1,000 its key, and then the next, with three connections', async () => {
  const backend = new Backend()
  const users = Array.from({ length: 1_000 }, (_, index) => `user ${index}`)
  const first = await Promise.all(users.map((user) => backend.grant(user, 'write')))

  await backend.keys.revokeEverywhere('user 0', 'device-removed')
  const second = await Promise.all(
    users.slice(1).map((user) => backend.grant(user, 'write', 'board', first[0])),
  )

  const seeds = [...first, ...second].map(({ seed }) => seed)
  expect(new Set(seeds).size).toBe(2)
  expect(backend.connections.total).toBe(3)
})

it('forgets the holders of former keys as new users come, but not those of a current key', async () => {
  const backend = new Backend()
  await backend.grant('ada', 'write', 'quiet room')

  for (let day = 0; day < 50; day++) {
    for (let index = 0; index < 20; index++) {
      await backend.grant(`visitor ${1_000 + 20 * day + index}`, 'write')
    }

    await backend.keys.revokeEverywhere(`visitor ${1_000 + 20 * day}`, 'device-removed')
    backend.nowMs += DAY_MS
  }

  expect(backend.rows.size).toBeLessThan(50)

  await backend.keys.revokeEverywhere('ada', 'device-removed')
  expect(backend.epochOf('quiet room')).toBe(1)
})

it("does not forget a user's rotations while they still count", async () => {
  const backend = new Backend()
  for (let count = 0; count <= UNPAID_ROTATIONS_MAX; count++) {
    await backend.grant('mallory', 'write')
    await backend.keys.revokeEverywhere('mallory', 'device-removed')
    await backend.grant(`accomplice ${count}`, 'write')
  }

  await expect(backend.grant('mallory', 'write')).rejects.toMatchObject({ code: 'rate-limited' })
})

it('rotates all 500 rooms of a revoked user, a few at a time, and no other room', async () => {
  const backend = new Backend()
  const rooms = Array.from({ length: 500 }, (_, index) => String(index))
  for (const room of rooms) {
    await backend.grant('mallory', 'read', room)
  }

  await backend.grant('mallory/2', 'write')

  const calls: boolean[] = []
  for (let call = 0; call < 6; call++) {
    calls.push((await backend.keys.revokeEverywhere('mallory', 'device-removed')).isDone)
  }

  expect(calls).toEqual([false, false, false, false, true, true])

  expect(rooms.filter((room) => backend.epochOf(room) !== 1)).toEqual([])
  expect(backend.epochOf('board')).toBe(0)
  expect(backend.connections.peak).toBeLessThanOrEqual(4)
})

it('rotates 500 rooms once and for free for the server, while the user fetches new keys', async () => {
  const backend = new Backend()
  const rooms = Array.from({ length: 500 }, (_, index) => String(index))
  const fetchKeys = (names: string[]) =>
    Promise.all(names.map((room) => backend.grant('ada', 'write', room)))
  await fetchKeys(rooms)
  backend.pay.mockClear()

  let progress = await backend.keys.revokeEverywhere('ada', 'by-server')
  for (let call = 0; call < 4; call++) {
    await fetchKeys(rooms.filter((room) => backend.epochOf(room) === 1))
    progress = await backend.keys.continueRevocation('ada')
  }

  expect(progress.isDone).toBe(true)
  expect(rooms.filter((room) => backend.epochOf(room) !== 1)).toEqual([])
  expect(backend.pay).not.toHaveBeenCalled()
})

it.each([
  [{}, []],
  [{ rooms: ['b*', 'news', 'another'] }, []],
  [{ rooms: ['board'] }, ['news']],
  [{ readOnly: ['*'] }, ['board']],
  [{ rights: ['join'] }, ['board']],
  [{ rights: ['send'] }, ['board', 'news']],
] as const)('rotates for a user who keeps %j: %j', async (keep, rotated) => {
  const backend = new Backend()
  await backend.grant('ada', 'write', 'board')
  await backend.grant('ada', 'read', 'news')

  await backend.keys.revokeEverywhere('ada', 'by-server', keep)
  expect(['board', 'news'].filter((room) => backend.epochOf(room) === 1)).toEqual(rotated)
})

it("does not charge a user who is refused a room before the server's rotation is done", async () => {
  const backend = new Backend()
  await backend.grant('ada', 'write')
  backend.pay.mockClear()

  backend.unreachable.add('board')
  await expect(backend.keys.revokeEverywhere('ada', 'by-server', { rooms: [] })).rejects.toThrow()
  backend.unreachable.clear()
  await backend.keys.revokeInRoom('ada', 'board')

  expect(await backend.grant('ada', 'write')).toMatchObject({ generation: 'board 1' })
  expect(backend.pay).not.toHaveBeenCalled()
})

it('rejects a revocation that it could not finish, and finishes it after a restart', async () => {
  const backend = new Backend()
  await backend.grant('mallory', 'write', 'board')
  await backend.grant('mallory', 'write', 'plan')

  backend.unreachable.add('plan')
  await expect(backend.keys.revokeEverywhere('mallory', 'device-removed')).rejects.toThrow(
    'unreachable',
  )
  await expect(backend.keys.revokeEverywhere('mallory', 'device-removed')).rejects.toThrow(
    'unreachable',
  )
  await expect(backend.grant('bob', 'write', 'plan')).rejects.toThrow('unreachable')
  expect(backend.epochOf('board')).toBe(1)
  expect(backend.alarmAtMs).toBe(backend.nowMs + ROTATION_RETRY_MS)

  backend.keys = backend.start()
  await expect(backend.ringAlarm()).rejects.toThrow('unreachable')
  backend.unreachable.clear()
  await backend.ringAlarm()
  expect(backend.epochOf('plan')).toBe(1)

  await backend.ringAlarm()
  expect(backend.alarmAtMs).toBe(Infinity)
})

it('rotates when a writer turns out to be a reader, or a room to be withdrawn', async () => {
  const backend = new Backend()
  await backend.grant('bob', 'read')
  await backend.grant('bob', 'write')
  await backend.keys.revokeInRoom('stranger', 'board')
  expect(backend.epochOf()).toBe(0)

  expect(await backend.grant('bob', 'read')).toMatchObject({ generation: 'board 1' })
  await backend.keys.revokeInRoom('bob', 'board')
  expect(backend.epochOf()).toBe(2)
})

it('does not rotate again and again for a user who has a device with each role', async () => {
  const backend = new Backend()
  const display = await backend.grant('bob', 'read')
  const laptop = await backend.grant('bob', 'write')
  await backend.grant('mallory', 'read')
  await backend.keys.revokeEverywhere('mallory', 'device-removed')

  await backend.grant('bob', 'write', 'board', laptop)
  await backend.grant('bob', 'read', 'board', display)
  expect(backend.epochOf()).toBe(1)
})

it("postpones the rotations of a user who keeps switching tokens, but not another's", async () => {
  const backend = new Backend()
  for (let round = 0; round < 100; round++) {
    await backend.grant('mallory', 'write')
    await backend.grant('mallory', 'read')
  }

  expect(backend.epochOf()).toBe(UNDELAYED_ROTATIONS_MAX)

  await backend.ringAlarm()
  await backend.ringAlarm()
  expect(backend.epochOf()).toBe(UNDELAYED_ROTATIONS_MAX + 1)

  await backend.grant('bob', 'write')
  await backend.grant('bob', 'read')
  expect(backend.epochOf()).toBe(UNDELAYED_ROTATIONS_MAX + 2)
})

it('never postpones a revocation, and instead makes a user who causes many wait for keys', async () => {
  const backend = new Backend()
  for (let round = 0; round <= UNPAID_ROTATIONS_MAX; round++) {
    await backend.grant('mallory', 'read')
    await backend.keys.revokeEverywhere('mallory', 'device-removed')
    expect(backend.epochOf()).toBe(round + 1)
  }

  await expect(backend.grant('mallory', 'read')).rejects.toMatchObject({ code: 'rate-limited' })
  backend.nowMs += DAY_MS
  await expect(backend.grant('mallory', 'read')).resolves.toBeDefined()
})

it('rotates a key whose holders it has forgotten, after losing its storage or a restore', async () => {
  const backend = new Backend()
  await backend.grant('mallory', 'write')
  const backup = new Map(backend.rows)

  backend.rows.clear()
  expect(await backend.grant('bob', 'write')).toMatchObject({ generation: 'board 1' })

  backend.rows.clear()

  for (const [key, value] of backup) {
    backend.rows.set(key, value)
  }

  backend.nowMs += DAY_MS
  const outdated = await backend.grant('carol', 'write')
  expect(await backend.grant('carol', 'write', 'board', outdated)).toMatchObject({
    generation: 'board 2',
  })
})

it('locks out a user who got keys after the backup, and rotates those rooms only once', async () => {
  const backend = new Backend()
  await backend.grant('bob', 'write', 'board')
  const backup = new Map(backend.rows)
  await backend.grant('mallory', 'write', 'board')
  await backend.grant('mallory', 'write', 'plan')

  backend.rows.clear()

  for (const [key, value] of backup) {
    backend.rows.set(key, value)
  }

  backend.restoreId = 'a restore'
  backend.keys = backend.start()

  await backend.keys.revokeEverywhere('mallory', 'device-removed')
  expect([backend.epochOf('board'), backend.epochOf('plan')]).toEqual([1, 1])

  await backend.grant('bob', 'write', 'board')
  await backend.keys.revokeEverywhere('mallory', 'device-removed')
  expect(backend.epochOf('board')).toBe(1)
})

it('rotates within a week when a device has signed out, once for all who did', async () => {
  const backend = new Backend()
  const startMs = backend.nowMs

  for (const userId of ['ada', 'bob', 'mallory']) {
    await backend.grant(userId, 'write')
    await backend.keys.revokeEverywhere(userId, 'signed-out')
    backend.nowMs += DAY_MS
  }

  expect(backend.epochOf()).toBe(0)

  await backend.ringAlarm()
  expect([backend.epochOf(), backend.nowMs]).toEqual([1, startMs + 7 * DAY_MS])
})

it('rotates for a demoted writer who pretends to be a reading device', async () => {
  const backend = new Backend()
  await backend.grant('mallory', 'write')
  await backend.grant('mallory', 'read', 'board', { role: 'read', generation: 'invented' })

  await backend.ringAlarm()
  expect(backend.epochOf()).toBe(1)
})

it('gives the owner keys again after a thief has used up the rotations, up to a limit', async () => {
  const backend = new Backend()
  const repeatUntilRefused = async (change: 'device-removed' | 'logins-ended') => {
    let rounds = 0
    while (rounds < 100 && (await backend.grant('ada', 'write').catch(() => undefined))) {
      await backend.keys.revokeEverywhere('ada', change)
      rounds += 1
    }

    return rounds
  }

  expect(await repeatUntilRefused('device-removed')).toBe(UNPAID_ROTATIONS_MAX + 1)
  await backend.keys.revokeEverywhere('ada', 'logins-ended')
  expect(await repeatUntilRefused('logins-ended')).toBe(UNPAID_ROTATIONS_MAX)
})

describe('the allowance', () => {
  it("is charged for creating a room's document, and only then", async () => {
    const backend = new Backend()
    await backend.grant('ada', 'write')
    await backend.grant('bob', 'read')

    expect(backend.pay.mock.calls).toEqual([[PAYER]])
  })

  it('is not charged for the first key of a document that the server has written', async () => {
    const backend = new Backend()
    backend.acls.set('board', { epoch: 0, roles: [] })
    await backend.grant('ada', 'read')

    expect(backend.pay).not.toHaveBeenCalled()
  })

  it('is not charged for the new key after the removal of a device', async () => {
    const backend = new Backend()
    await backend.grant('ada', 'write')
    await backend.keys.revokeEverywhere('ada', 'device-removed')
    backend.pay.mockClear()
    await backend.grant('ada', 'write')

    expect(backend.pay).not.toHaveBeenCalled()
  })
})

describe('the debt across rooms', () => {
  /** Reads this many rooms and removes a device, until a key is refused. Returns how often. */
  async function removeUntilRefused(backend: Backend, roomCount: number): Promise<number> {
    for (let removals = 0; ; removals++) {
      try {
        for (let index = 0; index < roomCount; index++) {
          await backend.grant('eve', 'write', `room ${index}`)
        }
      } catch (error) {
        expect(error).toMatchObject({ code: 'rate-limited' })
        return removals
      }

      let progress = await backend.keys.revokeEverywhere('eve', 'device-removed')
      while (!progress.isDone) {
        progress = await backend.keys.continueRevocation('eve')
      }
    }
  }

  async function startInDebt() {
    const backend = new Backend()
    const removals = await removeUntilRefused(backend, 1_200)
    return { backend, removals }
  }

  it('allows four removals in a row however many keys they change, and then one a day', async () => {
    const { backend, removals } = await startInDebt()
    backend.nowMs += DAY_MS

    expect([removals, await removeUntilRefused(backend, 1_200)]).toEqual([4, 1])
  })

  it('lets the real user in once all logins have been ended', async () => {
    const { backend } = await startInDebt()
    await backend.keys.revokeEverywhere('eve', 'logins-ended')

    await expect(backend.grant('eve', 'write', 'room 0')).resolves.toBeDefined()
  })
})

it('writes nothing for false reports that a key is denied, and reads the ACL only now and then', async () => {
  const backend = new Backend()
  const key = await backend.grant('eve', 'read')
  const write = vi.spyOn(backend.rows, 'set')
  const connectionsBefore = backend.connections.total

  for (let second = 0; second < 60; second++) {
    backend.nowMs += 1_000
    await backend.grant('eve', 'read', 'board', key)
  }

  expect([write.mock.calls.length, backend.connections.total - connectionsBefore]).toEqual([0, 6])
})

it('creates no document and hands out no key if the user cannot pay', async () => {
  const backend = new Backend()
  backend.pay.mockThrowOnce(new Error('quota'))
  await expect(backend.grant('bob', 'read')).rejects.toThrow('quota')
  expect(backend.acls.size).toBe(0)
})

it('writes nothing when a user asks for the same key again', async () => {
  const backend = new Backend()
  await backend.grant('bob', 'write')
  const rows = [...backend.rows.values()]

  await backend.grant('bob', 'write')
  expect([...backend.rows.values()].filter((row) => !rows.includes(row))).toEqual([])
})
