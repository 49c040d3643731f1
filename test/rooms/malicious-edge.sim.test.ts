// Whole clients against an edge that repeats, alters, misdelivers and replays their frames, and
// lies about the members. ../core/api/forgery.client.test.ts gives it a member's help.

import { beforeEach, describe, expect, it } from 'vitest'
import { concat } from '../../protocol/core/base/formats/bytes.ts'
import type { RoomEvent } from '../../protocol/rooms/client/machine.ts'
import {
  enter,
  fillRoom,
  join,
  type Member,
  numbers,
  ROOM_SIZES,
  watch,
} from '../contract/members.ts'
import { MINUTE, SECOND, startTeam, type Team } from '../sim/clients/team.ts'
import { flipped } from '../support/tampering.ts'
import { clientOf, EdgeInClient, peeringOf } from './edge-in-client.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const isFrame = (event: RoomEvent) => event.kind === 'received'

/** Sends numbers: to one member and to everyone in turn, and each once more unreliably. */
async function talk(from: Member, to: Member, count: number): Promise<void> {
  for (const number of numbers(count)) {
    const options = number % 2 === 0 ? { to: to.id } : {}
    watch(from.tab, () => from.chat.send(number, options))
    watch(from.tab, () => from.chat.send(`about ${number}`, { ...options, reliable: false }))
    await team.advance(200)
  }
}

function expectOnceAndInOrder({ received }: Member, count: number): void {
  expect(received.filter((each) => typeof each === 'number')).toEqual(numbers(count))
  expect(new Set(received).size).toBe(received.length)
}

describe.each(ROOM_SIZES)('in a room of %i, the edge', (size) => {
  it('gets nothing delivered twice by repeating frames, at once or later', async () => {
    const { ada, bob } = await fillRoom(team, size)
    const edge = new EdgeInClient(bob)
    edge.rewrite = (event) => (isFrame(event) ? [event, event] : [event])

    await talk(ada, bob, 10)
    edge.inject(...edge.recording.filter(isFrame).toReversed())
    await team.advance(MINUTE)

    expectOnceAndInOrder(bob, 10)
    expect(bob.received).toContain('about 9')
  })

  it('only delays messages by altering frames', async () => {
    const { ada, bob } = await fillRoom(team, size)
    await ada.tab.run(() => ada.chat.send('met', { to: bob.id }))

    const edge = new EdgeInClient(bob)
    edge.rewrite = (event) =>
      isFrame(event)
        ? [{ ...event, payload: flipped(event.payload, 4 * event.payload.length) }]
        : [event]
    await talk(ada, bob, 11)
    expect(bob.received).toEqual(['met'])

    edge.rewrite = (event) => [event]
    await team.advance(MINUTE)
    expectOnceAndInOrder(bob, 11)
    expect(bob.events).toEqual([])
  })

  it('gets nothing delivered twice by replaying a whole stay after its link has ended', async () => {
    const { bob } = await fillRoom(team, size)
    const edge = new EdgeInClient(bob)
    const dan = await join(team, 'dan')
    await talk(dan, bob, 10)
    await dan.tab.close()
    await team.advance(MINUTE)
    expect(clientOf(bob).findRecipient(dan.id, 'send')).toBeUndefined()

    const stay = edge.recording.filter(({ kind }) => kind === 'arrived' || kind === 'received')
    edge.inject(...stay)
    await team.advance(MINUTE)

    expectOnceAndInOrder(bob, 10)
  })
})

describe('the edge', () => {
  it('gets nothing delivered again to a member that has left and joined again', async () => {
    const { ada, bob } = await fillRoom(team, 12)
    const before = new EdgeInClient(bob)
    await talk(ada, bob, 4)
    await bob.tab.run(() => bob.room.close())

    // It dates the new stay back, so that the old broadcasts seem to be meant for it.
    const returned = await enter(bob.tab)
    const edge = new EdgeInClient(returned)
    edge.connection.machine.firstSinceMs = 1

    const logged = before.recording.filter(isFrame).filter((event) => event.frameKind === 'logged')
    edge.inject(...logged)
    await team.advance(MINUTE)

    expect(logged).toHaveLength(2)
    expect(returned.received).toEqual([])
  })

  it('can pass a link’s frames to the wrong member, who cannot open them', async () => {
    const { ada, bob, cy } = await fillRoom(team)
    const [atBob, atCy] = [new EdgeInClient(bob), new EdgeInClient(cy)]

    await ada.tab.run(() => ada.chat.send('secret', { to: bob.id }))
    const member = atCy.listing(ada)
    atCy.inject(...atBob.recording.filter(isFrame).map((event) => ({ ...event, member })))
    await team.advance(SECOND)

    await ada.tab.run(() => ada.chat.send('hello', { to: cy.id }))
    expect([bob.received, cy.received]).toEqual([['secret'], ['hello']])
  })

  it('gets no link to a member that it lists under another’s id', async () => {
    const { bob } = await fillRoom(team)
    const absent = await team.device('dan').open({ features: [], identity: undefined })
    const { id, bytes: peer } = clientOf({ tab: absent }).parts.identity

    // The roster's own entry is changed, so the newcomer's frames all count as Dan's.
    new EdgeInClient(bob).rewrite = (event) => {
      Object.assign(event.kind === 'arrived' ? event.member : {}, { id, peer })
      return [event]
    }

    const eve = await join(team, 'eve')
    watch(eve.tab, () => eve.chat.send('I am Dan'))
    watch(eve.tab, () => eve.chat.send('I am Dan', { to: bob.id }))
    await team.advance(15 * SECOND)
    const secret = watch(bob.tab, () => bob.chat.send('secret', { to: id }))
    await team.advance(MINUTE)

    expect([secret.code, bob.received, eve.received]).toEqual(['timeout', [], []])
    expect(clientOf(bob).drops.of('wrong-peer')).toBeGreaterThan(0)
  })

  it('gets the thief of an identity no link by replaying its proof of a password', async () => {
    const password = 'correct horse'
    const bob = await enter(await team.device('bob').open({ features: [] }), { password })
    const edge = new EdgeInClient(bob)
    const ada = await enter(await team.device('ada').open({ features: [] }), { password })
    const adasListing = edge.listing(ada)
    await ada.tab.close()
    await team.advance(MINUTE)

    const tab = await team.device('ada', 'stolen phone').open({ features: [] })
    const thief = clientOf({ tab })
    const { session, connectionKey } = thief.parts.identity
    const hello = await tab.run(() => team.sdk.getPeering(thief).links.ownKeys.cardFrame('both'))

    const stayAndProof = adasListing.credentials.subarray(connectionKey.credentials.length)
    const credentials = concat([connectionKey.credentials, stayAndProof])
    const replayed = { ...adasListing, state: 'connected', changedAtMs: team.world.nowMs } as const
    edge.sendFrame({ kind: 'member', member: replayed, hello })
    edge.sendFrame({
      kind: 'member',
      member: { ...replayed, address: 1, session, credentials },
      hello,
    })
    await team.advance(SECOND)

    const { drops } = clientOf(bob)
    const { links } = peeringOf(bob)
    expect([drops.of('not-a-member'), drops.of('wrong-peer')]).toEqual([1, 1])
    expect(links.findByEndpoint(thief.parts.identity)).toBeUndefined()
  })
})
