// The mailbox socket with a real edge. Each envelope arrives once, and is deleted when it is acknowledged. The newest
// device gets the mailbox.

import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { Edges } from '../../client/core/edge/edges.ts'
import { type EdgeAccess, edgeDirectory } from '../../client/core/host/edge-directory.ts'
import { openSuite } from '../../client/core/identity/identity.ts'
import { memoryStorage } from '../../client/core/identity/memory-storage.ts'
import { MailboxConnection } from '../../client/mail/mailbox-connection.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { encodePutRequest } from '../../protocol/mail/frames.ts'
import type { ReceivedEnvelope } from '../../protocol/mail/mailbox-client/types.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { contactPut, type MailOwner, newEnvelope, newOwner } from './participants.ts'

const suite = await openSuite()
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
}, 90_000)
afterAll(() => edge.stop())

const homes: Home[] = []
afterEach(() => {
  for (const ownerSocket of homes.splice(0)) ownerSocket.host.dispatch({ kind: 'close' })
})

class Home {
  readonly envelopes: ReceivedEnvelope[] = []
  readonly told: string[] = []
  readonly edges: Edges
  readonly host: MailboxConnection

  constructor({ key, id: bytes, text: id, network }: MailOwner) {
    const [session, sessionSecret] = [suite.random(16), suite.random(16)]
    const identity = { id, bytes, key, session, sessionSecret, connectionId: toBase64url(session) }
    this.edges = new Edges([new URL(edge.url)], { network, identity, suite, storage: memoryStorage() })
    const tell = (what: string) => void this.told.push(what)
    const { named } = edgeDirectory(this.edges)
    this.host = new MailboxConnection(`v1/mailboxes/${id}`, named[0] as EdgeAccess, {
      ready: (stored, prekeysLeft) => tell(`ready ${stored} ${prekeysLeft}`),
      received: (envelopes) => this.envelopes.push(...envelopes),
      prekeysLeft: (left) => tell(`prekeysLeft ${left}`),
      interrupted: () => tell('interrupted'),
      dropped: (reason) => tell(`drop ${reason}`),
      ended: (reason) => tell(`ended ${reason}`),
    })
    homes.push(this)
    this.host.dispatch({ kind: 'start' })
  }
}

async function setAccess(owner: MailOwner, ownerSocket: Home): Promise<void> {
  const response = await fetch(mailboxUrl(owner, '/access'), {
    method: 'PUT',
    headers: {
      Authorization: `Bearer ${await ownerSocket.edges.current.pass()}`,
      'Content-Type': 'application/json',
    },
    body: JSON.stringify({ keys: [toBase64url(owner.accessKey)], strangers: false }),
  })
  expect(response.status).toBe(204)
}

async function put(owner: MailOwner): Promise<Uint8Array> {
  const envelope = newEnvelope()
  const body = encodePutRequest(await contactPut(owner, { envelope }))
  const headers = { 'Content-Type': 'application/octet-stream' }
  const response = await fetch(mailboxUrl(owner, '/messages'), { method: 'POST', headers, body })
  expect(response.status).toBe(201)
  return envelope
}

const mailboxUrl = ({ text, network }: MailOwner, rest: string) =>
  new URL(`v1/mailboxes/${text}${rest}?network=${network}`, edge.url)

describe('mailbox client with a real edge', () => {
  it('mailbox client: gets each envelope once, and the next device gets only those that were not acknowledged', async () => {
    const owner = await newOwner()
    const ownerSocket = new Home(owner)
    await expect.poll(() => ownerSocket.told, { timeout: 20_000 }).toEqual(['ready 0 0'])
    await setAccess(owner, ownerSocket)
    const envelopes = [await put(owner), await put(owner), await put(owner)]
    await expect.poll(() => ownerSocket.envelopes.length).toBe(3)
    expect(ownerSocket.envelopes.map(({ envelope }) => envelope)).toEqual(envelopes)
    for (const { id } of ownerSocket.envelopes.slice(0, 2))
      ownerSocket.host.dispatch({ kind: 'ack', ids: [id.slice()] })
    expect(ownerSocket.host.status).toEqual({ state: 'joined', envelopes: 1, bytes: 4_096 })
    const another = new Home(owner)
    await expect.poll(() => another.envelopes.length, { timeout: 20_000 }).toBe(1)
    expect(another.envelopes[0]?.envelope).toEqual(envelopes[2])
    expect(another.told).toEqual(['ready 1 0'])
    await expect.poll(() => ownerSocket.told.at(-1)).toBe('ended superseded')
    expect(another.told).toEqual(['ready 1 0'])
  }, 60_000)
})
