// Tests the signaling room in workerd, with one, two, fifty and hundreds of members.
// `CROWD=1000` runs the tests with a thousand members.

import { env } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import { FRAME, SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import { decode, encode } from '../../../protocol/core/wire/frames.ts'
import { changesIn } from '../../sim/roster-view.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import {
  allSettled,
  createJoinFrame,
  newPeer,
  RoomSocket,
  upgrade,
} from '../../support/edge/socket.ts'
import { deployedWith, UNLIMITED } from './rooms.edge.ts'

const CROWD = Number((env as unknown as { CROWD: string }).CROWD)

async function together(room: string, count: number): Promise<RoomSocket[]> {
  const members: RoomSocket[] = []
  for (let i = 0; i < count; i++) {
    const member = await RoomSocket.join(room, newPeer(), { metadata: utf8(`member ${i}`) })
    await member.welcomed()
    members.push(member)
  }

  return members
}

describe('a room', () => {
  it('sends an empty roster to its first member', async () => {
    const alice = await RoomSocket.join('one')
    expect(await alice.welcomed()).toMatchObject({ resumed: false, roster: [] })
  })

  it('introduces a new member and the existing members to each other', async () => {
    const alice = await RoomSocket.join('meet', undefined, { metadata: utf8('alice') })
    await alice.welcomed()
    const bob = await RoomSocket.join('meet')
    const { roster } = await bob.welcomed()
    expect(roster).toMatchObject([
      { peer: alice.peer, session: await alice.session, metadata: utf8('alice') },
    ])
    expect((await alice.nextMember('connected')).peer).toEqual(bob.peer)
  })

  it('selects the Waypost subprotocol without echoing the join data', async () => {
    const join = createJoinFrame(newPeer(), { metadata: utf8('x') })
    const response = await upgrade('/v1/rooms/protocol', await createSubprotocols(join))
    expect(response.status).toBe(101)
    expect(response.headers.get('Sec-WebSocket-Protocol')).toBe(SUBPROTOCOL)
    await RoomSocket.of(response, join).welcomed()
  })

  it('relays a frame to one member, and names the sender', async () => {
    const [alice, bob, carol] = (await together('relay', 3)) as [RoomSocket, RoomSocket, RoomSocket]
    alice.send({ kind: 'relay', address: bob.view.address!, payload: utf8('hello') })
    expect(await bob.next('relay')).toEqual({
      kind: 'relay',
      address: alice.view.address!,
      payload: utf8('hello'),
    })

    await allSettled([alice, bob, carol])
    expect(carol.frames.some(({ kind }) => kind === 'relay')).toBe(false)
  })

  it('sends changed metadata to all members, including those who join later', async () => {
    const [alice, bob] = (await together('metadata', 2)) as [RoomSocket, RoomSocket]
    alice.send({ kind: 'metadata', address: 0, metadata: utf8('away') })
    const { address } = alice.view
    expect(await bob.next('metadata')).toEqual({
      kind: 'metadata',
      address,
      metadata: utf8('away'),
    })

    const carol = await RoomSocket.join('metadata')
    const { roster } = await carol.welcomed()
    expect(roster.find((member) => member.address === address)?.metadata).toEqual(utf8('away'))
  })

  it('delivers the frames of a member in order, batched or not', async () => {
    const [alice, bob] = (await together('order', 2)) as [RoomSocket, RoomSocket]
    const address = bob.view.address!
    const relay = (n: number) => ({ kind: 'relay', address, payload: utf8(`${n}`) }) as const

    for (let n = 0; n < 90; n += 3) {
      alice.send(relay(n))
      alice.send({ kind: 'batch', frames: [encode(relay(n + 1)), encode(relay(n + 2))] })
    }

    for (let n = 0; n < 90; n++) {
      expect((await bob.next('relay')).payload).toEqual(utf8(`${n}`))
    }
  })

  it('is separate from a room of the same name in another network', async () => {
    const alice = await RoomSocket.join('lobby', undefined, { network: 'red' })
    await alice.welcomed()
    const bob = await RoomSocket.join('lobby', undefined, { network: 'blue' })
    expect((await bob.welcomed()).roster).toEqual([])
  })

  it('answers pings', async () => {
    const alice = await RoomSocket.join('ping')
    alice.sendBytes('ping')
    expect(await alice.nextText()).toBe('pong')
  })

  it('accepts any single line of text as its name', async () => {
    for (const name of ['a', 'Küche & Bad / 2. Stock', '部屋?#%', '☂'.repeat(128)]) {
      const alice = await RoomSocket.join(name)
      await alice.welcomed()
      const bob = await RoomSocket.join(name)
      expect((await bob.welcomed()).roster.length).toBe(1)
    }
  })
})

describe('a room with fifty members', () => {
  it('shows each join, broadcast and leave to all of them', async () => {
    const members = await together('fifty', 50)
    await allSettled(members)

    for (const member of members) {
      expect(member.view.members.size).toBe(49)
    }

    const [first] = members
    first!.send({ kind: 'broadcast', address: 0, payload: utf8('hello all') })

    for (const member of members.slice(1)) {
      const said = { kind: 'broadcast', address: first!.view.address, payload: utf8('hello all') }
      expect(await member.next('broadcast')).toEqual(said)
    }

    while (members.length > 1) {
      const leaving = members.pop()!
      leaving.close()
      expect(await leaving.closing()).toMatchObject({ wasClean: true })
    }

    await first!.settled()
    expect(first!.view.members.size).toBe(0)
    expect(changesIn(first!.frames, 'closed').length).toBe(49)
  })
})

describe('a room with hundreds of members', () => {
  it('sends its roster in parts, and delivers broadcasts and leave events to every member', {
    timeout: 180_000,
  }, async () => {
    // The members do not ping, and a busy machine may need longer than the usual presence timeout.
    await deployedWith({ ...UNLIMITED, PRESENCE_TIMEOUT_MS: 600_000 }, async () => {
      const alice = await RoomSocket.join('crowd')
      await alice.welcomed()
      const crowd: Listener[] = []
      while (crowd.length < CROWD - 2) {
        const together = Math.min(50, CROWD - 2 - crowd.length)
        crowd.push(
          ...(await Promise.all(Array.from({ length: together }, () => Listener.join('crowd')))),
        )
      }

      const last = await RoomSocket.join('crowd')
      const { roster } = await last.welcomed()
      expect(roster.length).toBe(CROWD - 1)
      expect(last.frames.filter(({ kind }) => kind === 'roster').length).toBeGreaterThan(2)
      last.send({ kind: 'broadcast', address: 0, payload: utf8('all of you') })
      await Promise.all([
        alice.next('broadcast'),
        ...crowd.map((member) => member.counted(FRAME.broadcast, 1)),
      ])
      last.close()
      await Promise.all([
        alice.nextMember('closed'),
        ...crowd.map((member) => member.counted(FRAME.member, CROWD - member.shown)),
      ])
      await alice.settled()
      expect(alice.view.members.size).toBe(CROWD - 2)

      // Each member learned about every other member exactly once, either from the roster or from a
      // `member` frame. One more of those announced the leave.
      expect(new Set(crowd.map((member) => member.shown + member.count(FRAME.member)))).toEqual(
        new Set([CROWD]),
      )
    })
  })
})

/**
 * A member of a large room. It only counts frames by type, because decoding all of them would take
 * too long.
 */
class Listener {
  readonly #counts = new Map<number, number>()
  /** Number of members listed in the roster frames that this listener received. */
  shown = 0
  #heard: () => void = () => {}

  static async join(room: string): Promise<Listener> {
    const join = createJoinFrame(newPeer(), { metadata: utf8('m'.repeat(250)) })
    const response = await upgrade(`/v1/rooms/${room}`, await createSubprotocols(join))
    const listener = new Listener()
    response.webSocket!.addEventListener('message', ({ data }) =>
      listener.#hear(new Uint8Array(data as ArrayBuffer)),
    )
    Object.assign(response.webSocket!, { binaryType: 'arraybuffer' })
    response.webSocket!.accept()

    return listener
  }

  count(type: number): number {
    return this.#counts.get(type) ?? 0
  }

  async counted(type: number, wanted: number): Promise<void> {
    while (this.count(type) < wanted) {
      await new Promise<void>((resolve) => {
        this.#heard = resolve
      })
    }
  }

  #hear(message: Uint8Array): void {
    for (const frame of splitFrames(message)) {
      const type = frame[0]!
      this.#counts.set(type, this.count(type) + 1)

      if (type !== FRAME.roster) {
        continue
      }

      const roster = decode(frame)
      this.shown += roster.kind === 'roster' ? roster.members.length : 0
    }

    this.#heard()
  }
}
