// A user's devices share a key, and a removed device keeps it. Rooms and topics therefore grant
// access to a connection id. No edge vouches for that id on a circuit, so this tests that a thief
// with the key cannot get a link under the id of its owner's running client.

import { describe, expect, it, onTestFinished } from 'vitest'
import { Failures } from '../../../client/core/base/failures.ts'
import type { ClientParts } from '../../../client/core/client-parts.ts'
import { type Identity, newIdentity, withSession } from '../../../client/core/identity/identity.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { Circuit, type Forward } from '../../../client/core/link/circuit.ts'
import { Links, type LinksListener } from '../../../client/core/link/links.ts'
import type { PeerLink } from '../../../client/core/link/peer-link.ts'
import { concat } from '../../../protocol/core/base/bytes.ts'
import { LENGTH } from '../../../protocol/core/session/handshake/layout.ts'

const suite = await openSuite()
const { identity: ada } = await newIdentity(suite)
const { identity: bob } = await newIdentity(suite)

// The thief has Ada's key and knows her connection id, but not the secret behind that id.
const { sessionSecret } = await withSession(suite, { key: ada.key, id: ada.bytes })
const thief = { ...ada, sessionSecret }

/** Opens one end of a circuit. `outcome` is `linked`, or the reason for its first drop. */
function openEnd(identity: Identity, remote: Identity, forward: Forward) {
  const { promise: outcome, resolve } = Promise.withResolvers<string>()
  const ignore = () => {}
  const listener = {
    pathChanged: (link: PeerLink) => link.isReachable && resolve('linked'),
    dropped: resolve,
    endpointLeft: ignore,
    linkEnded: ignore,
  }

  const parts = { identity, suite, network: 'default', failures: new Failures() } as ClientParts
  const links = new Links(parts, listener as unknown as LinksListener)
  onTestFinished(() => links.close())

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
