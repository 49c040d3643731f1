// A user's devices share a key, and a removed device keeps it. Rooms and topics therefore grant
// access to a connection id. No edge vouches for that id on a circuit, so this tests that a thief
// with the key cannot get a link under the id of its owner's running client, and
// gets none of the application's messages under its own.

import { describe, expect, it, onTestFinished } from 'vitest'
import { Failures } from '../../../client/core/base/failures.ts'
import type { ClientParts } from '../../../client/core/client-parts.ts'
import { ClientSender } from '../../../client/core/client-sender.ts'
import { type Identity, newIdentity, withSession } from '../../../client/core/identity/identity.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { Circuit, type Forward } from '../../../client/core/link/circuit.ts'
import { Links, type LinksListener } from '../../../client/core/link/links.ts'
import type { PeerLink } from '../../../client/core/link/peer-link.ts'
import { isAppRoom, type RoomRelay } from '../../../client/core/link/relay.ts'
import { RoomPath } from '../../../client/core/link/room-path.ts'
import { concat } from '../../../protocol/core/base/bytes.ts'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'
import { deriveSessionId } from '../../../protocol/core/identity/keys.ts'
import type { KnownMember, MemberAccess } from '../../../protocol/core/room/client/roster.ts'
import { LENGTH } from '../../../protocol/core/session/handshake/layout.ts'

const suite = await openSuite()
const { identity: ada } = await newIdentity(suite)
const { identity: bob } = await newIdentity(suite)

// The thief has Ada's key and knows her connection id, but not the secret behind that id.
const { sessionSecret } = await withSession(suite, { key: ada.key, id: ada.bytes })
const thief = { ...ada, sessionSecret }

const ignore = () => {}

/** Returns a client's links. `outcome` is `linked`, or the reason for its first drop. */
function createClient(identity: Identity) {
  const { promise: outcome, resolve } = Promise.withResolvers<string>()
  const listener = {
    pathChanged: (link: PeerLink) => link.isReachable && resolve('linked'),
    dropped: resolve,
    linkEnded: ignore,
  }

  const parts = { identity, suite, network: 'default', failures: new Failures() } as ClientParts
  const links = new Links(parts, listener as unknown as LinksListener)
  onTestFinished(() => links.close())

  return { parts, links, outcome }
}

/** Opens one end of a circuit. */
function openEnd(identity: Identity, remote: Identity, forward: Forward) {
  const { parts, links, outcome } = createClient(identity)
  return {
    outcome,
    circuit: new Circuit(remote, forward, parts, links, ignore),
    dial: () => links.findByEndpoint(remote)?.ensureSecure().requestKeys(),
  }
}

describe.each([
  ['Bob', LENGTH.m2],
  ['the other end', LENGTH.m1],
])('if %s starts the handshake', (initiator, firstMessageBytes) => {
  /** Resolves to Bob's outcome. `change` alters the first message that he gets. */
  function claimToBeAda(claimant: Identity, change = (bytes: Uint8Array) => bytes) {
    const bobsEnd = openEnd(bob, ada, (kind, bytes) => otherEnd.circuit.receive(kind, bytes))
    let sentCount = 0
    const otherEnd = openEnd(claimant, bob, (kind, bytes) => {
      sentCount++
      bobsEnd.circuit.receive(kind, sentCount === 1 ? change(bytes) : bytes)
    })

    const dialler = initiator === 'Bob' ? bobsEnd : otherEnd
    dialler.dial()

    return bobsEnd.outcome
  }

  it('links to the client that owns the connection id', async () => {
    expect(await claimToBeAda(ada)).toBe('linked')
  })

  it('refuses another client with the same identity', async () => {
    expect(await claimToBeAda(thief)).toBe('wrong-peer')
  })

  it('refuses a handshake message without a proof', async () => {
    const withoutProof = (bytes: Uint8Array) => bytes.subarray(0, firstMessageBytes)
    expect(await claimToBeAda(thief, withoutProof)).toBe('wrong-peer')
  })

  it("refuses the owner's proof for a different message", async () => {
    const { promise: sentByAda, resolve } = Promise.withResolvers<Uint8Array>()
    openEnd(ada, bob, (_kind, bytes) => resolve(bytes)).dial()
    const proof = (await sentByAda).subarray(LENGTH.m1)

    const withAdasProof = (bytes: Uint8Array) =>
      concat([bytes.subarray(0, firstMessageBytes), proof])
    expect(await claimToBeAda(thief, withAdasProof)).toBe('wrong-peer')
  })
})

it('refuses its own handshake message if the third peer sends it back', async () => {
  const bobsEnd = openEnd(bob, ada, (kind, bytes) => bobsEnd.circuit.receive(kind, bytes))
  bobsEnd.dial()

  expect(await bobsEnd.outcome).toBe('wrong-peer')
})

it('derives the same connection id on a page without WebCrypto', async () => {
  const pureSuite = await chooseSuite({ subtle: undefined, random: suite.random })
  expect(await deriveSessionId(pureSuite, ada.bytes, ada.sessionSecret)).toEqual(ada.session)
})

/** Makes a client appear in a room that carries nothing. Only a closed edge states an `access`. */
function enterRoom(links: Links, name: string, client: Identity, access?: MemberAccess) {
  const member = { ...client, peer: client.bytes, address: 2, access } as unknown as KnownMember
  const ourAddress = { address: 1, session: bob.session }
  const room = {
    name,
    machine: { roster: { access: new Map([[client.connectionId, access]]) } },
    pathTo: (): RoomPath => new RoomPath(room, ourAddress, member),
  } as unknown as RoomRelay

  const link = links.arrived(room, member, isAppRoom(room))
  return { link, leave: () => links.departed(room, member, 'revoked') }
}

describe("a peer id stands for its client in the application's room", () => {
  it('even if a removed device comes back on a circuit, under its own connection id', async () => {
    const { parts, links, outcome } = createClient(bob)
    const { link: ownersLink } = enterRoom(links, 'chat', ada)

    const removed = await withSession(suite, { key: ada.key, id: ada.bytes })
    const thiefsEnd = openEnd(removed, bob, (kind, bytes) => bobsEnd.receive(kind, bytes))
    const toThief: Forward = (kind, bytes) => thiefsEnd.circuit.receive(kind, bytes)
    const bobsEnd = new Circuit(removed, toThief, parts, links, ignore)
    thiefsEnd.dial()

    expect(await outcome).toBe('linked')
    expect(links.findByPeer(ada.id)?.connectionId).toBe(ownersLink.connectionId)
  })

  it("even if a newer tab is in a feature's room", async () => {
    const { links } = createClient(bob)
    const { link: chatTab } = enterRoom(links, 'chat', ada)
    enterRoom(links, 'waypost/group', await withSession(suite, { key: ada.key, id: ada.bytes }))

    expect(links.findByPeer(ada.id)?.connectionId).toBe(chatTab.connectionId)
  })
})

describe('a former member that keeps its link through a circuit', () => {
  async function removeAda(access?: MemberAccess) {
    const { parts, links, outcome } = createClient(bob)
    enterRoom(links, 'chat', ada, access).leave()

    const adasEnd = openEnd(ada, bob, (kind, bytes) => bobsEnd.receive(kind, bytes))
    const toAda: Forward = (kind, bytes) => adasEnd.circuit.receive(kind, bytes)
    const bobsEnd = new Circuit(ada, toAda, parts, links, ignore)
    adasEnd.dial()
    expect(await outcome).toBe('linked')

    const client = { parts, links } as ConstructorParameters<typeof ClientSender>[0]
    return { links, sender: new ClientSender(client) }
  }

  it('is no recipient on a closed edge, until it joins again', async () => {
    const access = { denied: 0, user: 'ada' }
    const { links, sender } = await removeAda(access)

    expect(sender.findLink(ada.id)?.id).toBeUndefined()
    expect(() => sender.findEndpoint(ada)).toThrow('is in no room with this client')

    enterRoom(links, 'chat', ada, access)
    expect(sender.findLink(ada.id)?.id).toBe(ada.id)
  })

  it('remains a recipient on an open edge, where it had no access to lose', async () => {
    const { sender } = await removeAda()
    expect(sender.findLink(ada.id)?.id).toBe(ada.id)
  })
})
