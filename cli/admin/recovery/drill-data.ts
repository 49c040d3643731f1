// The test data of a recovery drill, which is written and read through the same routes that applications use.

import { createHash, randomBytes } from 'node:crypto'
import { request as httpRequest } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { clientOf } from '../../../client/core/client.ts'
import type { Edge } from '../../../client/core/edge/edge.ts'
import type { FeatureHost } from '../../../client/core/host/feature-host.ts'
import { hostOf } from '../../../client/core/host/feature-registry.ts'
import { connect, type Waypost } from '../../../client/index.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { accessMac, dayOf } from '../../../protocol/mail/crypto/put-proof.ts'
import { encodePutRequest } from '../../../protocol/mail/frames.ts'
import { tokenFor, withRetries } from '../../admin-api.ts'
import { CommandError } from '../../command-error.ts'
import { inParallel, showProgress } from './progress.ts'

const MESSAGE_BYTES = 4_096
const RECORD_BYTES = 1_024
const MAILBOXES = 10
/** A mailbox stores messages that arrive together in one transaction. */
const PUTS_PARALLEL = 32
const PUT_TIMEOUT_MS = 20_000
/** If a drill is interrupted, its messages and records expire after this time. */
const TTL_S = 6 * 3_600
/** The row comparison covers all data. In addition, this many mailboxes and records are read back the way a user would read them. */
const MAILBOXES_READ = 2
const RECORDS_READ = 100

const sha256 = (bytes: Uint8Array) => createHash('sha256').update(bytes).digest()

interface Mailbox {
  readonly host: FeatureHost
  readonly edge: Edge
  readonly key: Buffer
  /** Hashes of its envelopes. */
  readonly messages: Set<string>
}

export class DrillData {
  readonly #edge: URL
  readonly #mailboxes: Mailbox[] = []
  readonly #records: string[] = []
  readonly #clients: Waypost[] = []

  constructor(edge: URL) {
    this.#edge = edge
  }

  async open(network: string): Promise<void> {
    const { access } = await withRetries<{ access: string }>(this.#edge, () =>
      fetch(new URL('v1/bootstrap', this.#edge)),
    )
    if (access !== 'open' && !process.env.TOKEN_SECRET)
      throw new CommandError(
        'This edge is closed, and a drill writes as a user.',
        'Set TOKEN_SECRET in the environment.',
      )
    const options = { network, relayOnly: true, ...tokenFor(network) }
    while (this.#mailboxes.length < MAILBOXES) {
      const client = await connect(this.#edge.href, options)
      this.#clients.push(client)
      const host = hostOf(client, 'drill')
      const key = randomBytes(32)
      const body = JSON.stringify({ keys: [key.toString('base64url')], strangers: false })
      const headers = { 'Content-Type': 'application/json' }
      await this.#request(host, `v1/mailboxes/${host.self.id}/access`, { method: 'PUT', headers, body })
      this.#mailboxes.push({ host, edge: clientOf(client).parts.edges.current, key, messages: new Set() })
    }
  }

  /** Writes `count` items, half of them messages and half DHT records. */
  async write(count: number): Promise<void> {
    await inParallel(
      Array(count).keys(),
      (number) => {
        showProgress(`Writing ${number + 1} of ${count}`)
        const mailbox = this.#mailboxes[Math.floor(number / PUTS_PARALLEL) % MAILBOXES] as Mailbox
        return number % 2 === 0 ? this.#putMessage(mailbox) : this.#putRecord(mailbox)
      },
      PUTS_PARALLEL,
    )
  }

  /** Reads a sample of the messages and records. Returns how many of them are missing. */
  async countMissing(): Promise<number> {
    let missing = 0
    await inParallel(this.#mailboxes.slice(0, MAILBOXES_READ), async ({ host, messages }) => {
      const unread = new Set(messages)
      for (let query = '', more = true; more; ) {
        type Answer = { messages: { envelope: string }[]; cursor: string; more: boolean }
        const page = await this.#request<Answer>(host, `v1/mailboxes/${host.self.id}/messages${query}`, {})
        for (const { envelope } of page.messages)
          unread.delete(sha256(Buffer.from(envelope, 'base64url')).toString('hex'))
        ;[query, more] = [`?cursor=${page.cursor}`, page.more]
      }
      missing += unread.size
    })
    const { host } = this.#mailboxes[0] as Mailbox
    await inParallel(this.#records.slice(0, RECORDS_READ), async (key) => {
      const read = async () => {
        const response = await host.fetch(`v1/dht/records/${key}`)
        if (!response.ok && response.status !== 404) return response
        return Response.json(peerIdText(sha256(new Uint8Array(await response.arrayBuffer()))) === key)
      }
      if (!(await withRetries<boolean>(this.#edge, read))) missing++
    })
    return missing
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()))
  }

  async #putMessage(mailbox: Mailbox): Promise<void> {
    const { host, key, messages } = mailbox
    const envelope = randomBytes(MESSAGE_BYTES)
    const [digest, day] = [sha256(envelope), dayOf(Date.now())]
    const proof = {
      kind: 'access',
      day,
      mac: await accessMac(host.suite.hash, key, host.self.bytes, day, digest),
    } as const
    const body = encodePutRequest({ priority: 'normal', ttlS: TTL_S, proof, envelope })
    await this.#put(mailbox, 'POST', `v1/mailboxes/${host.self.id}/messages`, body)
    messages.add(digest.toString('hex'))
  }

  async #putRecord(mailbox: Mailbox): Promise<void> {
    const body = randomBytes(RECORD_BYTES)
    const key = peerIdText(sha256(body))
    await this.#put(mailbox, 'PUT', `v1/dht/records/${key}?ttl=${TTL_S}`, body)
    this.#records.push(key)
  }

  /** Tries node:http first, because with `fetch` this process is slower than the edge. */
  async #put(
    { host, edge }: Mailbox,
    method: string,
    path: string,
    body: Uint8Array<ArrayBuffer>,
  ): Promise<void> {
    const Authorization = `Bearer ${await edge.pass()}${(await edge.client.tokens?.cached(undefined)) ?? ''}`
    const request = edge.url.protocol === 'https:' ? httpsRequest : httpRequest
    const isStored = await new Promise((resolve) => {
      const options = { method, headers: { Authorization }, timeout: PUT_TIMEOUT_MS }
      const sent = request(edge.address(path), options, (response) =>
        resolve(response.resume().statusCode === 201),
      )
      sent
        .on('timeout', () => sent.destroy())
        .on('error', () => resolve(false))
        .end(body)
    })
    if (!isStored) await this.#request(host, path, { method, body })
  }

  #request<Answer>(host: FeatureHost, path: string, init: RequestInit): Promise<Answer> {
    return withRetries(this.#edge, () => host.fetch(path, { ...init, withPass: true }))
  }
}
