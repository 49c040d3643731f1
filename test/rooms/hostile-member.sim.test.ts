// What a modified client can cost an honest member, in memory and in upload.

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { beforeEach, describe, expect, it } from 'vitest'
import { encode } from '../../protocol/core/base/formats/basic-codecs.ts'
import { concat } from '../../protocol/core/base/formats/bytes.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import { encodeMessage, withPosition } from '../../protocol/core/channels/messages.ts'
import type { AeadKey } from '../../protocol/core/crypto/suite.ts'
import { LANES } from '../../protocol/core/link/frames.ts'
import { BUSY_BYTES } from '../../protocol/core/link/limits.ts'
import { SERVICE_ROOM } from '../../protocol/core/wire/frame-registry.ts'
import {
  ROOM_MESSAGE,
  type RoomMessageBody,
  sealFrame,
} from '../../protocol/rooms/delivery/frames.ts'
import { fillRoom, type Member, numbers, watch } from '../contract/members.ts'
import { SECOND, startTeam, type Team } from '../sim/clients/team.ts'
import { clientOf, peeringOf } from './edge-in-client.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const DIRECT = { relayOnly: false }
const LARGE_BYTES = 15 * MIB
/** The packets that are still under way, and the like. */
const OTHER_BUFFERS_MIB = 4
const STAY = { room: 'lobby', stay: 1 }

const linkOf = (from: Member, to: Member) => clientOf(from).findRecipient(to.id, 'send')!
const transportOf = (member: Member) => peeringOf(member).findRoom('lobby')!.transport
const encodeForRoom = (body: RoomMessageBody) => encode(ROOM_MESSAGE, { ...STAY, body })

/** The size of all buffers in this process. The second collection ends the work of the first. */
function measureBuffers(): number {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc(); gc()')
  return process.memoryUsage().arrayBuffers
}

/** Makes the member's links hold back short messages, and the end of those with this size. */
function neverFinish(member: Member, messageBytes: number): void {
  const createGate = () => {
    let askedBytes = 0

    return (bytes: number) => {
      askedBytes += bytes
      return bytes >= BUSY_BYTES && askedBytes < messageBytes
    }
  }

  Object.assign(peeringOf(member).links.settings, {
    shaper: { createGate, countMessage() {}, limitWindow() {} },
  })
}

/** Each prepares a member, and returns a large message that its receiver cannot deliver. */
const ATTACKS = {
  async 'never end'(eve: Member) {
    neverFinish(eve, LARGE_BYTES)
    return ['messages', new Uint8Array(LARGE_BYTES)] as const
  },

  async 'follow a broadcast that never comes'() {
    const content = { channel: 'junk', id: new Uint8Array(16), value: new Uint8Array(LARGE_BYTES) }
    const message = encodeMessage('lobby', { kind: 'message', isCompressed: false, ...content })
    const mark = { number: 0, seenAtMs: 0 }
    const position = { stay: 1, priority: 'normal', number: 1, alias: 1, after: 9, mark } as const

    return ['messages', withPosition(position, message)] as const
  },

  async 'have a key that nobody supplies'(eve: Member) {
    transportOf(eve).receiveRoomMessage = ({ handling }) => handling.finish()

    const { connectionKey, session } = clientOf(eve).parts.identity
    const nonce = new Uint8Array(12)
    const header = { kind: 'unreliable', version: 1, keyId: session, nonce } as const
    const cipher = { seal: async () => new Uint8Array(LARGE_BYTES) } as unknown as AeadKey
    const content = { cipher, plaintext: new Uint8Array() }
    const frame = await sealFrame(connectionKey, { ...STAY, session }, header, content)

    return ['broadcasts', encodeForRoom({ kind: 'frame', frame })] as const
  },
}

describe('a member with many places', () => {
  it.each(Object.entries(ATTACKS))(
    'pins at most 128 MiB with messages that %s, and stops nobody else',
    async (_, attack) => {
      const { ada, bob, members } = await fillRoom(team, 12, DIRECT)
      await ada.tab.run(() => ada.room.channel('junk').on('message', () => {}))
      const bytesBefore = measureBuffers()

      for (const eve of members.slice(2)) {
        const [lane, bytes] = await eve.tab.run(() => attack(eve))
        watch(eve.tab, () => linkOf(eve, ada).send(lane, bytes))
        await team.advance(2 * SECOND)

        // The attacker's own copy is in this process too.
        eve.tab.page.suspend()
        structuredClone(bytes, { transfer: [bytes.buffer as ArrayBuffer] })
      }

      const pinnedMib = (measureBuffers() - bytesBefore) / MIB
      expect(pinnedMib).toBeGreaterThan(100)
      expect(pinnedMib).toBeLessThan(128 + OTHER_BUFFERS_MIB)

      await bob.tab.run(() => bob.chat.send(new Uint8Array(LARGE_BYTES), { to: ada.id }))
      expect(ada.received.length).toBe(1)
    },
  )

  it('has its oldest streams refused if they never say what they are for', async () => {
    const { ada, bob, cy } = await fillRoom(team, 3, DIRECT)

    for (const eve of [bob, cy]) {
      const open = () => clientOf(eve).openStream(linkOf(eve, ada))
      await eve.tab.run(() => Promise.all(numbers(2_500).map(open)))
      await team.advance(2 * SECOND)
    }

    const counts = [bob, cy].map((eve) => peeringOf(ada).streams?.count(linkOf(ada, eve)))
    expect(counts).toEqual([4_096 - 2_500, 2_500])
  })
})

it('a member cannot park more than 256 streams on channels that it invents', async () => {
  const { ada, cy: eve } = await fillRoom(team)
  const open = (number: number) => eve.room.channel(`junk ${number}`).open({ to: ada.id })
  const calls = numbers(300).map((number) => watch(eve.tab, () => open(number)))
  await team.advance(10 * SECOND)

  expect(calls.filter(({ code }) => code === 'none').length).toBe(256)
})

it('a blocked member pins next to nothing', async () => {
  const { ada, cy: eve } = await fillRoom(team)
  await ada.tab.run((waypost) => waypost.block(eve.id))
  const bytes = new Uint8Array(3 * MIB)
  const bytesBefore = measureBuffers()

  neverFinish(eve, bytes.length)
  for (const lane of LANES) {
    watch(eve.tab, () => linkOf(eve, ada).send(lane, bytes))
  }
  await team.advance(20 * SECOND)

  expect((measureBuffers() - bytesBefore) / MIB).toBeLessThan(OTHER_BUFFERS_MIB)
})

it.each(['accepts', 'rejects'])(
  'a member that keeps asking for broadcasts, and %s them, gets two more copies',
  async (verdict) => {
    const { ada, cy: eve } = await fillRoom(team)
    await ada.tab.run(() => Promise.all(numbers(5).map((number) => ada.chat.send(number))))
    await team.advance(SECOND)

    const answers: RoomMessageBody[] = []
    transportOf(eve).receiveRoomMessage = ({ body, handling }) => {
      answers.push(body)
      return verdict === 'accepts' ? handling.finish() : handling.reject('overloaded')
    }

    const question = encodeForRoom({ kind: 'resend', from: 1, until: 5, fence: 0 })
    const message = concat([Uint8Array.of(SERVICE_ROOM), question])
    for (const _ of numbers(20)) {
      await eve.tab.run(() => linkOf(eve, ada).send('service', message))
      await team.advance(SECOND)
    }

    expect(answers.filter(({ kind }) => kind === 'frame').length).toBe(2 * 5)

    // An honest member must learn that it need not wait any longer.
    expect(answers.at(-1)).toMatchObject({ kind: 'gone', mark: { number: 5 } })
  },
)
