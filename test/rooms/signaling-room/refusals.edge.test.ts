// Tests every way in which a room refuses something, from the client's point of view. Each refusal
// is a frame with the reason, and only fatal ones close the socket.

import { runInDurableObject } from 'cloudflare:test'
import { describe, expect, it, vi } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { NAME_LENGTH_MAX } from '../../../protocol/core/base/names.ts'
import { MESSAGE_BYTES_MAX } from '../../../protocol/core/wire/batch.ts'
import {
  CLOSE_CODE_BASE,
  FRAME,
  JOIN_SUBPROTOCOL_PREFIX,
  REFUSAL,
  type RefusalCode,
  SUBPROTOCOL,
} from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import { METADATA_BYTES_MAX, REFUSAL_RATE } from '../../../protocol/rooms/server/limits.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import {
  allSettled,
  createJoinFrame,
  newPeer,
  RoomSocket,
  refusedFor,
  upgrade,
} from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { deployedWith, roomObject } from './rooms.edge.ts'

const hello = await createSubprotocols(createJoinFrame())
/** A very low rate limit, which the tests exceed even on a slow machine. */
const FEW_TOKENS = { ROOM_TOKENS_PER_SECOND: 1 }
const fatal = (code: RefusalCode, reason: string = code) => ({
  code,
  closed: { code: CLOSE_CODE_BASE + REFUSAL[code], reason, wasClean: true },
})

async function pair(room: string): Promise<[RoomSocket, RoomSocket]> {
  const alice = await RoomSocket.join(room)
  await alice.welcomed()
  const bob = await RoomSocket.join(room)
  await bob.welcomed()

  return [alice, bob]
}

describe('refused upgrades', () => {
  it.each([
    ['without any subprotocol', '/v1/rooms/r', undefined, 'version-mismatch'],
    ['with another version', '/v1/rooms/r', ['waypost.2', 'waypost.join.AA'], 'version-mismatch'],
    ['without a hello', '/v1/rooms/r', [SUBPROTOCOL], 'bad-request'],
    ['with an empty hello', '/v1/rooms/r', [SUBPROTOCOL, JOIN_SUBPROTOCOL_PREFIX], 'bad-request'],
    [
      'with a hello that is not base64url',
      '/v1/rooms/r',
      [SUBPROTOCOL, `${JOIN_SUBPROTOCOL_PREFIX}A`],
      'bad-request',
    ],
    [
      'with another frame type as the hello',
      '/v1/rooms/r',
      [SUBPROTOCOL, `${JOIN_SUBPROTOCOL_PREFIX}Fg`],
      'bad-request',
    ],
    ['with a line break in the room name', '/v1/rooms/a%0Ab', hello, 'bad-request'],
    [
      'with a room name that is too long',
      `/v1/rooms/${'n'.repeat(NAME_LENGTH_MAX + 1)}`,
      hello,
      'bad-request',
    ],
    ['with an invalid network name', '/v1/rooms/r?network=a%2Fb', hello, 'bad-request'],
    ['with an empty network name', '/v1/rooms/r?network=', hello, 'bad-request'],
  ] as const)(
    'an upgrade %s is refused with a reason that a browser can read',
    async (_, path, offered, code) => {
      const response = await upgrade(path, offered)

      // A browser fails the connection if the response names no subprotocol, or names one that the
      // browser did not offer.
      const answered = response.headers.get('Sec-WebSocket-Protocol')
      expect(answered).toBe(offered === undefined ? null : offered[0])
      expect(await refusedFor(RoomSocket.of(response))).toEqual(fatal(code))
    },
  )

  it('an upgrade is refused if the join has another version', async () => {
    expect(await refusedFor(await RoomSocket.join('v', newPeer(), { version: 2 }))).toEqual(
      fatal('version-mismatch'),
    )
  })

  it('an upgrade is refused if the join is truncated', async () => {
    const join = encode(createJoinFrame())
    const cut = JOIN_SUBPROTOCOL_PREFIX + toBase64url(join.subarray(0, join.length - 1))
    expect(
      await refusedFor(RoomSocket.of(await upgrade('/v1/rooms/r', [SUBPROTOCOL, cut]))),
    ).toEqual(fatal('bad-request'))
  })

  it('an upgrade is refused if the metadata is above the limit', async () => {
    const most = await RoomSocket.join('most', newPeer(), {
      metadata: new Uint8Array(METADATA_BYTES_MAX),
    })
    await most.welcomed()
    const more = await RoomSocket.join('most', newPeer(), {
      metadata: new Uint8Array(METADATA_BYTES_MAX + 1),
    })
    expect(await refusedFor(more)).toEqual(fatal('too-large'))
  })

  it.each([0, 15, 49])('an upgrade with a session secret of %i bytes is refused', async (bytes) => {
    const join = createJoinFrame(newPeer(), { secret: new Uint8Array(bytes) })
    const response = await upgrade('/v1/rooms/secret', await createSubprotocols(join))
    expect(await refusedFor(RoomSocket.of(response))).toMatchObject({ code: 'bad-request' })
  })

  it('an upgrade is refused if the room is full, until a member leaves', async () => {
    await deployedWith({ ROOM_PEERS_MAX: 2 }, async () => {
      const [alice, bob] = await pair('full')
      expect(await refusedFor(await RoomSocket.join('full'))).toMatchObject({
        code: 'room-full',
        closed: { code: 4005, reason: expect.stringMatching(/^room-full .*ROOM_PEERS_MAX/) },
      })
      await expect
        .poll(() => runInDurableObject(roomObject('full'), (_, ctx) => ctx.getWebSockets().length))
        .toBe(2)

      bob.close()
      await alice.nextMember('closed')
      await (await RoomSocket.join('full')).welcomed()
    })
  })

  it('an upgrade that fails inside partyserver is refused without a stack trace', async () => {
    const log = vi.spyOn(console, 'error').mockImplementation(() => {})
    const cause = new Error('a secret detail')
    await runInDurableObject(roomObject('broken'), (_, ctx) => {
      vi.spyOn(ctx, 'acceptWebSocket').mockImplementationOnce(() => {
        throw cause
      })
    })

    const refusal = await refusedFor(await RoomSocket.join('broken'))

    expect(refusal).toEqual(fatal('internal'))
    expect(log).toHaveBeenCalledWith(expect.any(String), cause)
    await (await RoomSocket.join('broken')).welcomed()
  })

  it('an upgrade is refused if the room settings are invalid', async () => {
    await deployedWith({ ROOM_PEERS_MAX: 'many' }, async () => {
      expect(await refusedFor(await RoomSocket.join('nonsense'))).toEqual(
        fatal(
          'misconfigured',
          "misconfigured ROOM_PEERS_MAX must be a whole number from 1 to 30000, not many; the edge's operator must fix this",
        ),
      )
    })
  })
})

describe('refused frames', () => {
  it.each([
    ['unknown type', Uint8Array.of(0xee), { code: 'malformed', refusedType: 0xee }],
    [
      'truncated',
      Uint8Array.of(FRAME.drained, 0),
      { code: 'malformed', refusedType: FRAME.drained },
    ],
    ['empty', new Uint8Array(), { code: 'malformed', refusedType: 0 }],
    ['text instead of binary', 'hello', { code: 'malformed', refusedType: 0 }],
    [
      'a type that only the room may send',
      Uint8Array.of(FRAME.appended, 0, 0, 0, 1),
      { code: 'unexpected', refusedType: FRAME.appended },
    ],
    [
      'too large',
      new Uint8Array(MESSAGE_BYTES_MAX + 1).fill(FRAME.relay),
      { code: 'too-large', refusedType: FRAME.relay },
    ],
  ] as const)(
    'an invalid frame is refused and the socket stays open (%s)',
    async (name, message, refusal) => {
      const [alice, bob] = await pair(`frame ${name}`)
      alice.sendBytes(message)
      expect(await alice.next('refusal')).toEqual({ kind: 'refusal', retryAfterMs: 0, ...refusal })
      alice.send({ kind: 'relay', address: bob.view.address!, payload: utf8('still here') })
      expect((await bob.next('relay')).payload).toEqual(utf8('still here'))
    },
  )

  it('metadata above the size limit is refused, and the other members do not receive it', async () => {
    const [alice, bob] = await pair('metadata')
    alice.send({ kind: 'metadata', address: 0, metadata: new Uint8Array(METADATA_BYTES_MAX + 1) })
    expect(await alice.next('refusal')).toMatchObject({
      code: 'too-large',
      refusedType: FRAME.metadata,
    })
    await allSettled([alice, bob])
    expect(bob.frames.some(({ kind }) => kind === 'metadata')).toBe(false)
  })

  it('a frame is accepted at the size limit', async () => {
    const [alice, bob] = await pair('exactly')
    alice.send({
      kind: 'relay',
      address: bob.view.address!,
      payload: new Uint8Array(MESSAGE_BYTES_MAX - 5),
    })

    expect((await bob.next('relay')).payload.length).toBe(MESSAGE_BYTES_MAX - 5)
  })

  it('a frame over the rate limit is refused with a retry delay', async () => {
    await deployedWith(FEW_TOKENS, async () => {
      const [alice, bob] = await pair('rate')
      const relay = { kind: 'relay', address: bob.view.address!, payload: utf8('much') } as const

      for (let i = 0; i < 100; i++) {
        alice.send(relay)
      }

      const { code, retryAfterMs } = await alice.next('refusal')
      expect(code).toBe('rate-limited')
      expect(retryAfterMs).toBeGreaterThan(0)
      expect(retryAfterMs).toBeLessThanOrEqual(1_000)
      expect(alice.closed).toBeUndefined()
    })
  })
})

describe('a member that ignores refusals', () => {
  it('loses its socket, and the others see it reconnecting', async () => {
    freezeClock()
    await deployedWith(FEW_TOKENS, async () => {
      const [alice, bob] = await pair('flood')
      const { address } = bob.view

      for (let i = 0; i < 3 * REFUSAL_RATE.burst; i++) {
        bob.sendBytes(Uint8Array.of(0xee))
      }

      expect(await bob.closing()).toEqual(fatal('flooding').closed)
      expect(bob.frames.at(-1)).toMatchObject({ kind: 'refusal', code: 'flooding' })
      expect(await alice.nextMember('reconnecting')).toMatchObject({ address })
    })
  })
})
