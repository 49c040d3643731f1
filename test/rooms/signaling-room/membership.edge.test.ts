// Tests how room membership changes when peers reconnect, open several connections, close their
// sockets or stop pinging.

import { describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { addressSlot } from '../../../protocol/rooms/server/member.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import {
  allSettled,
  createJoinFrame,
  newPeer,
  RoomSocket,
  refusedFor,
} from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { askWith, deployedWith } from './rooms.edge.ts'

describe('a reconnecting peer', () => {
  it('keeps counting against the limit of its IP address', async () => {
    freezeClock()
    const connect = async (join = createJoinFrame()) => {
      const headers = {
        Upgrade: 'websocket',
        'CF-Connecting-IP': '203.0.113.77',
        'Sec-WebSocket-Protocol': (await createSubprotocols(join)).join(', '),
      }

      return RoomSocket.of(
        await askWith({}, 'https://edge.example/v1/rooms/held', { headers }),
        join,
      )
    }

    await deployedWith({ SOCKETS_PER_ADDRESS_MAX: 2 }, async () => {
      const join = createJoinFrame()
      const [alice, bob] = [await connect(), await connect(join)]
      await Promise.all([alice.welcomed(), bob.welcomed()])
      await alice.settled()
      bob.close(null)
      await Promise.all([alice.nextMember('reconnecting'), bob.closing()])

      await expect((await connect()).welcomed()).rejects.toThrow('edge-busy')
      expect(await (await connect(join)).welcomed()).toMatchObject({ resumed: true })
    })
  })

  it('keeps its room address if it uses the same session, and the others see no leave', async () => {
    const alice = await RoomSocket.join('resume')
    await alice.welcomed()
    const before = await RoomSocket.join('resume', newPeer(), { metadata: utf8('bob') })
    const { address } = await before.welcomed()
    const { peer, secret } = before
    const bob = await RoomSocket.join('resume', peer, { secret, metadata: utf8('bob') })
    expect(await bob.welcomed()).toMatchObject({
      address,
      resumed: true,
      roster: [{ peer: alice.peer }],
    })

    expect((await refusedFor(before)).closed).toMatchObject({ code: 4006, reason: 'superseded' })
    await allSettled([alice, bob])
    expect(alice.frames.map(({ kind }) => kind)).toEqual(['welcome', 'roster', 'member', 'member'])

    alice.send({ kind: 'relay', address, payload: utf8('hello again') })
    expect((await bob.next('relay')).payload).toEqual(utf8('hello again'))
  })

  it('is announced to the other members with its new metadata', async () => {
    const alice = await RoomSocket.join('resume changed')
    await alice.welcomed()
    const before = await RoomSocket.join('resume changed', newPeer(), { metadata: utf8('old') })
    const { address } = await before.welcomed()
    const bob = await RoomSocket.join('resume changed', before.peer, {
      secret: before.secret,
      metadata: utf8('new'),
    })
    await bob.welcomed()
    await allSettled([alice, bob])
    expect(alice.frames.slice(3)).toMatchObject([
      { kind: 'member', member: { address, metadata: utf8('new') } },
    ])
  })

  it('becomes a second member if it uses another session', async () => {
    const alice = await RoomSocket.join('two tabs')
    await alice.welcomed()
    const first = await RoomSocket.join('two tabs')
    const { address } = await first.welcomed()
    const second = await RoomSocket.join('two tabs', first.peer)
    const after = await second.welcomed()
    expect(after).toMatchObject({
      resumed: false,
      roster: [{ peer: alice.peer }, { peer: first.peer }],
    })
    await allSettled([alice, first, second])
    expect(alice.view.members.size).toBe(2)

    for (const to of [address, after.address]) {
      alice.send({ kind: 'relay', address: to, payload: utf8(`${to}`) })
    }

    expect((await first.next('relay')).payload).toEqual(utf8(`${address}`))
    expect((await second.next('relay')).payload).toEqual(utf8(`${after.address}`))
  })

  it('does not receive frames that were addressed to a member that has left', async () => {
    const alice = await RoomSocket.join('slots')
    await alice.welcomed()
    const bob = await RoomSocket.join('slots')
    const { address } = await bob.welcomed()
    bob.close()
    await alice.nextMember('closed')
    const carol = await RoomSocket.join('slots')
    const after = await carol.welcomed()
    expect(addressSlot(after.address)).not.toBe(addressSlot(address))
    alice.send({ kind: 'relay', address, payload: utf8('for bob') })
    alice.send({ kind: 'relay', address: after.address, payload: utf8('for carol') })
    expect((await carol.next('relay')).payload).toEqual(utf8('for carol'))
  })

  it('can have at most 16 connections in a room', async () => {
    const alice = await RoomSocket.join('crowd of one')
    await alice.welcomed()
    const peer = newPeer()
    const tabs = await Promise.all(
      Array.from({ length: 20 }, () => RoomSocket.join('crowd of one', peer)),
    )
    const refused = await Promise.all(
      tabs.map((tab) =>
        tab.welcomed().then(
          () => false,
          () => true,
        ),
      ),
    )

    expect(refused.filter(Boolean).length).toBe(4)
    expect(tabs[refused.indexOf(true)]?.closed).toMatchObject({
      reason: expect.stringMatching(/^room-full .*close one/),
    })
    await alice.settled()
    expect(alice.view.members.size).toBe(16)
  })

  it('has its old socket closed as superseded, even while that socket is sending', async () => {
    const alice = await RoomSocket.join('late words')
    await alice.welcomed()
    const before = await RoomSocket.join('late words')
    await before.welcomed()
    const address = alice.view.address!
    const joining = RoomSocket.join('late words', before.peer, { secret: before.secret })

    for (let i = 0; i < 20; i++) {
      before.send({ kind: 'relay', address, payload: utf8('late') })
    }

    const bob = await joining
    await bob.welcomed()
    expect(await before.closing()).toMatchObject({ reason: 'superseded' })
    await allSettled([alice, bob])
    expect(alice.view.members.size).toBe(1)
  })
})

describe('a peer’s connection', () => {
  it('cannot be taken over by another peer with the same session', async () => {
    const [alice, bob] = [await RoomSocket.join('taken'), await RoomSocket.join('taken')]
    await alice.welcomed()
    const { address } = await bob.welcomed()
    const mallory = newPeer()

    for (const secret of [await bob.session, bob.secret]) {
      const thief = await RoomSocket.join('taken', mallory, { secret })
      expect(await thief.welcomed()).toMatchObject({ resumed: false })
      expect(await thief.session).not.toEqual(await bob.session)
    }

    alice.send({ kind: 'relay', address, payload: utf8('for bob') })
    expect((await bob.next('relay')).payload).toEqual(utf8('for bob'))
    expect(bob.closed).toBeUndefined()
  })

  it('cannot be taken over by an attacker who has a stolen pass and everything that other members can see', async () => {
    const [alice, bob] = [await RoomSocket.join('stolen'), await RoomSocket.join('stolen')]
    const { address } = await bob.welcomed()
    await alice.welcomed()
    const thief = await RoomSocket.join('stolen', bob.peer, { secret: await bob.session })
    expect(await thief.welcomed()).toMatchObject({ resumed: false })
    alice.send({ kind: 'relay', address, payload: utf8('for bob') })
    expect((await bob.next('relay')).payload).toEqual(utf8('for bob'))
    expect(bob.closed).toBeUndefined()
  })
})

describe('a socket that a client closes', () => {
  it.each([
    [null, undefined, 1000, ''],
    [1000, 'done', 1000, 'done'],
    [3000, '', 3000, ''],
    [4999, 'my own reason', 4999, 'my own reason'],
    [4001, 'é'.repeat(61), 4001, 'é'.repeat(61)],
  ])(
    'with code %s and reason %s gets an immediate close response, and is a leave only with the code 1000',
    async (code, reason, seen, said) => {
      const room = `close ${code} ${reason?.length}`
      const alice = await RoomSocket.join(room)
      await alice.welcomed()
      const bob = await RoomSocket.join(room)
      const { address } = await bob.welcomed()
      bob.close(code, reason)
      expect(await bob.closing()).toEqual({ code: seen, reason: said, wasClean: true })
      expect(await alice.nextMember(code === 1000 ? 'closed' : 'reconnecting')).toMatchObject({
        address,
      })
    },
  )
})

describe('a member that stops pinging', () => {
  const PRESENCE_TIMEOUT_MS = 1_000

  it('loses its socket at the first sweep after the timeout, while members that ping stay', async () => {
    // The runtime stamps pings with the real time, so the test starts in the past.
    const clock = freezeClock(Date.now() - PRESENCE_TIMEOUT_MS)
    await deployedWith({ PRESENCE_TIMEOUT_MS }, async () => {
      const alice = await RoomSocket.join('vanish')
      const { keepAliveMs, presenceTimeoutMs } = await alice.next('welcome')
      expect({ keepAliveMs, presenceTimeoutMs }).toEqual({
        keepAliveMs: 333,
        presenceTimeoutMs: 1_000,
      })
      const bob = await RoomSocket.join('vanish')
      const { address } = await bob.welcomed()

      const isLostAfter = async (ms: number) => {
        clock.advance(ms)
        alice.sendBytes('ping')
        await alice.nextText()
        alice.send({ kind: 'sweep' })
        await alice.settled()

        return alice.view.reconnecting.size > 0
      }

      expect(await isLostAfter(PRESENCE_TIMEOUT_MS - 1)).toBe(false)
      expect(await isLostAfter(2)).toBe(true)

      expect(await bob.closing()).toEqual({ code: 4009, reason: 'vanished', wasClean: true })
      expect(await alice.nextMember('reconnecting')).toMatchObject({ address })
      expect(alice.closed).toBeUndefined()
    })
  })

  it('is shown as reconnecting to members that join after the timeout', async () => {
    const clock = freezeClock()
    await deployedWith({ PRESENCE_TIMEOUT_MS }, async () => {
      const ghost = await RoomSocket.join('ghost')
      await ghost.welcomed()
      clock.advance(PRESENCE_TIMEOUT_MS + 50)
      const alice = await RoomSocket.join('ghost')
      expect((await alice.welcomed()).roster).toMatchObject([{ state: 'reconnecting' }])
      expect(await ghost.closing()).toMatchObject({ reason: 'vanished' })
    })
  })
})
