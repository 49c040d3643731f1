// The test data of `npx waypost drill`: random messages in mailboxes, and records in the DHT. It is
// written and read back through the same routes that applications use.

import { createHash, randomBytes } from 'node:crypto'
import { request as httpRequest } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { getClient } from '../../../client/core/client.ts'
import type { Edge } from '../../../client/core/edge/edge.ts'
import type { FeatureHost } from '../../../client/core/host/feature-host.ts'
import { getFeatureHost } from '../../../client/core/host/feature-registry.ts'
import { connect, type Waypost } from '../../../client/index.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { accessMac, utcDayNumber } from '../../../protocol/mail/crypto/put-proof.ts'
import { encodePutBatch } from '../../../protocol/mail/frames.ts'
import { tokenOption, withRetries } from '../../admin-api.ts'
import { CommandError } from '../../command-error.ts'
import { showProgress } from '../../output.ts'
import { inParallel } from './progress.ts'

const MESSAGE_BYTES = 4_096
const RECORD_BYTES = 1_024
const MAILBOX_COUNT = 10
/**
 * Number of concurrent writes. Messages that reach a mailbox together are stored in one
 * transaction, which is faster.
 */
const PUTS_PARALLEL = 32
const PUT_TIMEOUT_MS = 20_000
/** If a drill is interrupted, its messages and records expire after this time. */
const TTL_S = 6 * 3_600
/**
 * The drill compares every restored row with the backup. It also reads a sample of mailboxes and
 * records the way a user would.
 */
const SAMPLED_MAILBOXES = 2
const SAMPLED_RECORDS = 100

const sha256 = (bytes: Uint8Array) => createHash('sha256').update(bytes).digest()

interface Mailbox {
  readonly host: FeatureHost
  readonly edge: Edge
  /** The access key, with which a sender may write to this mailbox. */
  readonly key: Buffer
  /** The hashes of the envelopes that were written to this mailbox. */
  readonly messageHashes: Set<string>
}

interface MessagePage {
  readonly messages: readonly { readonly envelope: string }[]
  readonly cursor: string
  readonly more: boolean
}

export class DrillData {
  readonly #edgeUrl: URL
  readonly #mailboxes: Mailbox[] = []
  readonly #recordKeys: string[] = []
  readonly #clients: Waypost[] = []

  constructor(edge: URL) {
    this.#edgeUrl = edge
  }

  /** Connects one client for each mailbox, and gives the mailbox an access key. */
  async open(network: string): Promise<void> {
    const { access } = await withRetries<{ access: string }>(this.#edgeUrl, () =>
      fetch(new URL('v1/bootstrap', this.#edgeUrl)),
    )
    const options = { network, relayOnly: true, ...tokenOption(this.#edgeUrl, network) }
    if (access !== 'open' && options.token === undefined) {
      throw new CommandError(
        'This edge is closed, and a drill writes as a user.',
        'Set TOKEN_SECRET in the environment.',
      )
    }

    while (this.#mailboxes.length < MAILBOX_COUNT) {
      const client = await connect(this.#edgeUrl.href, options)
      this.#clients.push(client)

      const host = getFeatureHost(client, 'drill')
      const key = randomBytes(32)
      const body = JSON.stringify({ keys: [key.toString('base64url')], strangers: false })
      const headers = { 'Content-Type': 'application/json' }
      await this.#request(host, `v1/mailboxes/${host.self.id}/access`, {
        method: 'PUT',
        headers,
        body,
      })

      this.#mailboxes.push({
        host,
        edge: getClient(client).parts.edges.current,
        key,
        messageHashes: new Set(),
      })
    }
  }

  /** Writes `count` items, half of them messages and half DHT records. */
  async write(count: number): Promise<void> {
    await inParallel(
      Array(count).keys(),
      (index) => {
        showProgress(`Writing ${index + 1} of ${count}`)

        // Concurrent writes go to the same mailbox, so that they can share a transaction.
        const batchNumber = Math.floor(index / PUTS_PARALLEL)
        const mailbox = this.#mailboxes[batchNumber % MAILBOX_COUNT] as Mailbox
        return index % 2 === 0 ? this.#putMessage(mailbox) : this.#putRecord(mailbox)
      },
      PUTS_PARALLEL,
    )
  }

  /** Reads a sample of the messages and records. Returns how many of them are missing. */
  async countMissing(): Promise<number> {
    let missing = 0

    await inParallel(this.#mailboxes.slice(0, SAMPLED_MAILBOXES), async (mailbox) => {
      // `missing += await …` would read the sum too early, and lose concurrent additions.
      const missingHere = await this.#countMissingMessages(mailbox)
      missing += missingHere
    })

    await inParallel(this.#recordKeys.slice(0, SAMPLED_RECORDS), async (key) => {
      if (!(await this.#hasRecord(key))) {
        missing++
      }
    })

    return missing
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()))
  }

  async #countMissingMessages({ host, messageHashes }: Mailbox): Promise<number> {
    const unread = new Set(messageHashes)
    const path = `v1/mailboxes/${host.self.id}/messages`

    let page: MessagePage | undefined
    do {
      const query: string = page === undefined ? '' : `?cursor=${page.cursor}`
      page = await this.#request<MessagePage>(host, path + query, {})

      for (const { envelope } of page.messages) {
        unread.delete(sha256(Buffer.from(envelope, 'base64url')).toString('hex'))
      }
    } while (page.more)

    return unread.size
  }

  #hasRecord(key: string): Promise<boolean> {
    const { host } = this.#mailboxes[0] as Mailbox

    // A record is binary, but `withRetries` expects JSON, so we hand it the comparison's result.
    return withRetries<boolean>(this.#edgeUrl, async () => {
      const response = await host.edge.fetch(`v1/dht/records/${key}`)
      if (!response.ok && response.status !== 404) {
        return response
      }

      const record = new Uint8Array(await response.arrayBuffer())
      return Response.json(peerIdText(sha256(record)) === key)
    })
  }

  async #putMessage(mailbox: Mailbox): Promise<void> {
    const { host, key, messageHashes } = mailbox
    const envelope = randomBytes(MESSAGE_BYTES)
    const digest = sha256(envelope)

    const day = utcDayNumber(Date.now())
    const mac = await accessMac(host.suite.hash, key, host.self.bytes, day, digest)
    const proof = { kind: 'access', day, mac } as const

    const body = encodePutBatch([{ priority: 'normal', ttlS: TTL_S, proof, envelope }])
    await this.#put(mailbox, 'POST', `v1/mailboxes/${host.self.id}/messages`, body)
    messageHashes.add(digest.toString('hex'))
  }

  async #putRecord(mailbox: Mailbox): Promise<void> {
    const body = randomBytes(RECORD_BYTES)
    const key = peerIdText(sha256(body))
    await this.#put(mailbox, 'PUT', `v1/dht/records/${key}?ttl=${TTL_S}`, body)
    this.#recordKeys.push(key)
  }

  /**
   * Uses node:http for the first attempt, because `fetch` is slow enough to make this process the
   * bottleneck.
   */
  async #put(
    { host, edge }: Mailbox,
    method: string,
    path: string,
    body: Uint8Array<ArrayBuffer>,
  ): Promise<void> {
    const pass = await edge.pass()
    const token = await edge.client.tokens?.latest(undefined)
    // The credentials are the edge's pass, followed by the encoded access token if there is one.
    const headers = { Authorization: `Bearer ${pass}${token ?? ''}` }

    const send = edge.url.protocol === 'https:' ? httpsRequest : httpRequest
    // Any failure is left to the second attempt, which retries and reports its cause.
    const isStored = await new Promise((resolve) => {
      const request = send(edge.urlOf(path), { method, headers, timeout: PUT_TIMEOUT_MS })
      request.on('response', (response) => resolve(response.resume().statusCode === 201))
      request.on('timeout', () => request.destroy())
      request.on('error', () => resolve(false))
      request.end(body)
    })

    if (!isStored) {
      await this.#request(host, path, { method, body })
    }
  }

  #request<Answer>(host: FeatureHost, path: string, init: RequestInit): Promise<Answer> {
    return withRetries(this.#edgeUrl, () => host.edge.fetch(path, { ...init, withPass: true }))
  }
}
