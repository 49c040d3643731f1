// Tests the mailbox socket against a real edge. Each envelope arrives once and is deleted when
// acknowledged, and the newest connection takes over the mailbox.

import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { Failures } from '../../../client/core/base/status-report.ts'
import { Edges } from '../../../client/core/edge/edges.ts'
import { obtainPass } from '../../../client/core/edge/pass-request.ts'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { createEdgeAccess } from '../../../client/host/edge-access.ts'
import type { FeatureSocket } from '../../../client/host/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { mailSubprotocols } from '../../../protocol/mail/frames.ts'
import type { ReceivedEnvelope } from '../../../protocol/mail/mailbox-client.ts'
import { MailboxClient } from '../../../protocol/mail/mailbox-client.ts'
import { encodePutBatch } from '../../../protocol/mail/put-request.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { deviceClock } from '../../support/time/device-clock.ts'
import { contactPut, type MailOwner, newEnvelope, newOwner } from '../support/participants.ts'

const suite = await openSuite()
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

const owners: Owner[] = []
afterEach(() => {
  for (const ownerSocket of owners.splice(0)) {
    ownerSocket.socket.close()
  }
})

class Owner {
  readonly envelopes: ReceivedEnvelope[] = []
  readonly events: string[] = []
  readonly edges: Edges
  readonly socket: FeatureSocket
  readonly client: MailboxClient

  constructor({ key, id: bytes, text: id, network }: MailOwner) {
    const [session, sessionSecret] = [suite.random(16), suite.random(16)]
    const connectionKey = { credentials: key.preimage, sign: key.signCompact } // Only links use it.
    const connectionId = toBase64url(session)
    const identity = { id, bytes, key, session, sessionSecret, connectionId, connectionKey }
    this.edges = new Edges([new URL(edge.url)], {
      network,
      identity,
      suite,
      storage: memoryStorage(),
      failures: new Failures(),
    })

    const record = (what: string) => void this.events.push(what)
    const client = { parts: { edges: this.edges } }
    this.socket = createEdgeAccess(client, deviceClock(), this.edges.configured[0]).createSocket({
      path: `v1/mailboxes/${id}`,
      subprotocols: (pass) => mailSubprotocols(this.client.beginConnection(), pass),
      onMessage: (bytes) => this.client.receive(bytes),
      onLost: () => record('interrupted'),
      onEnd: (_, reason) => record(`ended ${reason}`),
    })

    this.client = new MailboxClient(this.socket, {
      onReady: (stored, prekeysLeft) => record(`ready ${stored} ${prekeysLeft}`),
      onEnvelopes: (envelopes) => this.envelopes.push(...envelopes),
      onPrekeysLow: (left) => record(`prekeysLeft ${left}`),
      onSignedPrekey: () => {},
      onDeviceReplaced: () => {},
      onDrop: (reason) => record(`drop ${reason}`),
    })

    owners.push(this)
    this.socket.start()
  }
}

async function setAccess(owner: MailOwner, ownerSocket: Owner): Promise<void> {
  const response = await fetch(mailboxUrl(owner, '/access'), {
    method: 'PUT',
    headers: {
      Authorization: `Bearer ${await obtainPass(ownerSocket.edges.current)}`,
      'Content-Type': 'application/json',
    },
    body: JSON.stringify({ keys: [toBase64url(owner.accessKey)], strangers: false }),
  })

  expect(response.status).toBe(204)
}

async function put(owner: MailOwner): Promise<Uint8Array> {
  const envelope = newEnvelope()
  const body = encodePutBatch([await contactPut(owner, { envelope })])
  const headers = { 'Content-Type': 'application/octet-stream' }
  const response = await fetch(mailboxUrl(owner, '/messages'), { method: 'POST', headers, body })
  expect(response.status).toBe(201)

  return envelope
}

const mailboxUrl = ({ text, network }: MailOwner, rest: string) =>
  new URL(`v1/mailboxes/${text}${rest}?network=${network}`, edge.url)

describe('mailbox client with a real edge', () => {
  it('receives each envelope once, and leaves only the unacknowledged ones for the next device', async () => {
    const owner = await newOwner()
    const ownerSocket = new Owner(owner)
    await expect.poll(() => ownerSocket.events, { timeout: 20_000 }).toEqual(['ready 0 0'])
    await setAccess(owner, ownerSocket)
    const envelopes = [await put(owner), await put(owner), await put(owner)]
    await expect.poll(() => ownerSocket.envelopes.length).toBe(3)
    expect(ownerSocket.envelopes.map(({ envelope }) => envelope)).toEqual(envelopes)
    ownerSocket.client.ack(ownerSocket.envelopes.slice(0, 2).map(({ id }) => id))
    ownerSocket.client.flush()
    expect([...ownerSocket.client.held.values()]).toEqual([4_096])

    const another = new Owner(owner)
    await expect.poll(() => another.envelopes.length, { timeout: 20_000 }).toBe(1)
    expect(another.envelopes[0]?.envelope).toEqual(envelopes[2])
    expect(another.events).toEqual(['ready 1 0'])
    await expect.poll(() => ownerSocket.events.at(-1)).toBe('ended superseded')
    expect(another.events).toEqual(['ready 1 0'])
  })
})
