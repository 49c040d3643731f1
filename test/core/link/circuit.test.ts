// Tests that a circuit, which knows nothing about rights, does not change those of its endpoint.

import { expect, it, onTestFinished } from 'vitest'
import { Failures } from '../../../client/core/base/failures.ts'
import type { ClientParts } from '../../../client/core/client-parts.ts'
import { Circuit } from '../../../client/core/link/circuit.ts'
import { ALL_DENIED } from '../../../client/core/link/endpoint-rights.ts'
import { Links, type LinksListener } from '../../../client/core/link/links.ts'
import type { RoomRelay } from '../../../client/core/link/relay.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'

it('leaves an endpoint the rights for features that it had in its last room', () => {
  const parts = { identity: {}, failures: new Failures() } as ClientParts
  const listener = { pathChanged() {}, linkEnded() {} }
  const links = new Links(parts, listener as unknown as LinksListener)
  onTestFinished(() => links.close())

  const access = { denied: DENIED.mail, user: 'bob' }
  const peer = new Uint8Array(32)
  const bob = { id: peerIdText(peer), connectionId: 'AAAA', peer, access }
  const room = { name: 'lobby', pathTo: () => undefined } as unknown as RoomRelay

  const link = links.arrived(room, bob, true)
  links.departed(room, bob, 'left')

  const ignore = () => {}
  new Circuit(link, ignore, parts, links, ignore).close()

  expect(link.rights.forFeatures).toEqual(access)
  expect(link.rights.forApplication?.denied).toBe(ALL_DENIED)
})
