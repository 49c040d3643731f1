// `npx waypost drill`: proves that backups of an edge work. It writes test data to a temporary
// network, then backs up, erases and restores that network, and compares the result with the
// backup. No other network is touched.

import { createHash, randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { request as httpRequest } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Edge } from '../../../../client/core/edge/edge.ts'
import { obtainPass } from '../../../../client/core/edge/pass-request.ts'
import type { FeatureHost } from '../../../../client/host/feature-host.ts'
import { getFeatureHost } from '../../../../client/host/feature-registry.ts'
import { createClient, type ReadyWaypost } from '../../../../client/index.ts'
import { getClient } from '../../../../client/runtime/client.ts'
import { plural } from '../../../../protocol/core/base/format.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { accessMac, utcDayNumber } from '../../../../protocol/mail/crypto/put-proof.ts'
import { encodePutBatch } from '../../../../protocol/mail/put-request.ts'
import { AdminApi, downloadWithRetries, tokenOption, withRetries } from '../../../admin-api.ts'
import { CommandError, say, showProgress } from '../../../terminal.ts'
import {
  type FilePage,
  inParallel,
  listObjects,
  readBackup,
  readObjects,
  STORAGE_ROUTE,
  saveBackup,
  secondsSince,
} from './backup.ts'
import { restoreFile } from './restore.ts'

/** Maximum number of items that a drill writes. More would exceed the quota of its mailboxes. */
const COUNT_MAX = 100_000

export async function drill(edge: string | undefined, countText = '10000'): Promise<void> {
  const api = new AdminApi(edge, 'drill https://my-app.example/edge')
  const count = Number(countText)
  if (!Number.isInteger(count) || count < 2 || count > COUNT_MAX) {
    throw new CommandError(`--count must be a whole number from 2 to ${COUNT_MAX}.`)
  }

  const network = `drill-${randomBytes(16).toString('hex')}`

  // This request verifies the admin token and the network name before anything is written.
  await listObjects(api, network).catch((error: CommandError) => {
    if (error.code !== 'network-denied') {
      throw error
    }

    throw new CommandError(
      'The drill uses a network of its own, which this edge does not serve.',
      'Add NETWORKS = "drill-*" to the [vars] in wrangler.toml, and deploy.',
    )
  })

  const folder = mkdtempSync(join(tmpdir(), 'waypost-drill-'))
  const data = new DrillData(api.url)
  const startMs = performance.now()

  try {
    await data.open(network)
    await runSteps(api, network, data, count, join(folder, 'backup.gz'))
    say(`\nThe drill passed in ${secondsSince(startMs)}: the restored network is identical.`)
  } finally {
    rmSync(folder, { recursive: true })
    await data.close()
    await erase(api, network).catch(({ message }: Error) =>
      say(`The network ${network} could not be erased. Its data expires. ${message}`),
    )
  }
}

async function runSteps(
  api: AdminApi,
  network: string,
  data: DrillData,
  count: number,
  file: string,
): Promise<void> {
  const hashStoredObjects = () => hashObjects(readObjects(api, network))

  await step('Write', async () => {
    await data.write(count)
    return `${plural(Math.ceil(count / 2), 'message')} and ${plural(Math.floor(count / 2), 'record')}`
  })

  await step('Back up', async () => {
    const { objects, rows } = await saveBackup(api, file, network)
    return `${plural(rows, 'row')} of ${plural(objects, 'object')}`
  })

  await step('Erase', async () => {
    await erase(api, network)

    const remaining = await hashStoredObjects()
    expectNone(remaining.size, 'object', 'still had data after erasing')
    return 'all objects are empty'
  })

  await step('Restore', async () => {
    const { restored } = await restoreFile(api, file, { replace: true })
    return plural(restored, 'object')
  })

  await step('Compare', async () => {
    const before = await hashObjects(readBackup(file))
    const after = await hashStoredObjects()
    const names = new Set([...before.keys(), ...after.keys()])
    const different = [...names].filter((name) => before.get(name) !== after.get(name))
    expectNone(different.length, 'object', 'differed from the backup')

    expectNone(await data.countMissing(), 'item', 'could not be read back')
    return 'all rows are equal, and users can read them'
  })
}

async function step(name: string, run: () => Promise<string>): Promise<void> {
  const startMs = performance.now()
  const result = await run()
  say(`  ${name.padEnd(8)} ${secondsSince(startMs).padStart(7)}  ${result}`)
}

function expectNone(count: number, noun: string, problem: string): void {
  if (count > 0) {
    throw new CommandError(
      `The drill failed: ${plural(count, noun)} ${problem}.`,
      'Do not rely on backups of this edge. Please report this.',
    )
  }
}

async function erase(api: AdminApi, network: string): Promise<void> {
  await inParallel(await listObjects(api, network), (object) =>
    api.request('DELETE', STORAGE_ROUTE, { ...object }),
  )
}

/** Returns a hash of the schema and data of each object. */
async function hashObjects(pages: AsyncIterable<FilePage>): Promise<Map<string, string>> {
  const digests = new Map<string, string>()
  for await (const { binding, name, page, content } of pages) {
    const key = `${binding} ${name}`
    // Each hash includes the one before it. Page 0 starts over, as it does after a repeated read.
    const earlierPages = page === 0 ? '' : digests.get(key)

    const hash = createHash('sha256').update(`${earlierPages}`).update(JSON.stringify(content))
    digests.set(key, hash.digest('hex'))
  }

  return digests
}

// ---- the test data ------------------------------------------------------------------------------

// It consists of random messages in mailboxes, and records in the DHT. It is written and read back
// through the same routes that applications use.

const MESSAGE_BYTES = 4_096
const RECORD_BYTES = 1_024
const USER_COUNT = 10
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

/** Records are stored under the hash of their content, written in the same format as a peer id. */
const computeRecordKey = (record: Uint8Array) => peerIdText(sha256(record))

/** A client that writes test data. Its messages go to its own mailbox. */
interface DrillUser {
  /** The client's identity and cryptography, and a `fetch` that adds its credentials. */
  readonly services: FeatureHost
  /** The client's connection to the edge, for the requests that bypass `fetch`. */
  readonly edgeConnection: Edge
  /** The key with which a sender may write to this user's mailbox. */
  readonly accessKey: Buffer
  /** The hashes of the messages that were written to that mailbox. */
  readonly messageHashes: Set<string>
}

interface MessagePage {
  readonly messages: readonly { readonly envelope: string }[]
  readonly cursor: string
  readonly more: boolean
}

class DrillData {
  readonly #edgeUrl: URL
  readonly #users: DrillUser[] = []
  readonly #recordKeys: string[] = []
  readonly #clients: ReadyWaypost[] = []

  constructor(edgeUrl: URL) {
    this.#edgeUrl = edgeUrl
  }

  /** Connects the users, and gives each one's mailbox an access key. */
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

    while (this.#users.length < USER_COUNT) {
      const client = await createClient({ edge: this.#edgeUrl.href, ...options }).ready
      this.#clients.push(client)

      const services = getFeatureHost(client, 'drill')
      const accessKey = randomBytes(32)
      const body = JSON.stringify({ keys: [accessKey.toString('base64url')], strangers: false })
      const headers = { 'Content-Type': 'application/json' }
      await this.#request(services, `v1/mailboxes/${services.self.id}/access`, {
        method: 'PUT',
        headers,
        body,
      })

      this.#users.push({
        services,
        edgeConnection: getClient(client).parts.edges.current,
        accessKey,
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
        const user = this.#users[batchNumber % USER_COUNT] as DrillUser
        return index % 2 === 0 ? this.#putMessage(user) : this.#putRecord(user)
      },
      PUTS_PARALLEL,
    )
  }

  /** Reads a sample of the messages and records. Returns how many of them are missing. */
  async countMissing(): Promise<number> {
    let missing = 0

    await inParallel(this.#users.slice(0, SAMPLED_MAILBOXES), async (user) => {
      // `missing += await …` would read the sum too early, and lose concurrent additions.
      const missingHere = await this.#countMissingMessages(user)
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

  async #countMissingMessages({ services, messageHashes }: DrillUser): Promise<number> {
    const unread = new Set(messageHashes)
    const path = `v1/mailboxes/${services.self.id}/messages`

    let page: MessagePage | undefined
    do {
      const query: string = page === undefined ? '' : `?cursor=${page.cursor}`
      page = await this.#request<MessagePage>(services, path + query, {})

      for (const { envelope } of page.messages) {
        unread.delete(sha256(Buffer.from(envelope, 'base64url')).toString('hex'))
      }
    } while (page.more)

    return unread.size
  }

  /** Anyone can read a record, so it does not matter which user has written it. */
  async #hasRecord(key: string): Promise<boolean> {
    const { services } = this.#users[0] as DrillUser
    const record = await downloadWithRetries(this.#edgeUrl, () =>
      services.edge.fetch(`v1/dht/records/${key}`),
    )

    return record !== undefined && computeRecordKey(record) === key
  }

  async #putMessage(user: DrillUser): Promise<void> {
    const { services, accessKey, messageHashes } = user
    const envelope = randomBytes(MESSAGE_BYTES)
    const digest = sha256(envelope)

    const day = utcDayNumber(Date.now())
    const mac = await accessMac(services.suite.hash, accessKey, services.self.bytes, day, digest)
    const proof = { kind: 'access', day, mac } as const

    const body = encodePutBatch([{ priority: 'normal', ttlS: TTL_S, proof, envelope }])
    await this.#put(user, 'POST', `v1/mailboxes/${services.self.id}/messages`, body)
    messageHashes.add(digest.toString('hex'))
  }

  async #putRecord(user: DrillUser): Promise<void> {
    const body = randomBytes(RECORD_BYTES)
    const key = computeRecordKey(body)
    await this.#put(user, 'PUT', `v1/dht/records/${key}?ttl=${TTL_S}`, body)
    this.#recordKeys.push(key)
  }

  /**
   * Uses node:http for the first attempt, because `fetch` is slow enough to make this process the
   * bottleneck.
   */
  async #put(
    { services, edgeConnection }: DrillUser,
    method: string,
    path: string,
    body: Uint8Array<ArrayBuffer>,
  ): Promise<void> {
    const headers = { Authorization: await getAuthorization(edgeConnection) }
    const send = edgeConnection.url.protocol === 'https:' ? httpsRequest : httpRequest

    // Any failure is left to the second attempt, which retries and reports its cause.
    const isStored = await new Promise((resolve) => {
      const request = send(edgeConnection.urlOf(path), { method, headers, timeout: PUT_TIMEOUT_MS })
      request.on('response', (response) => resolve(response.resume().statusCode === 201))
      request.on('timeout', () => request.destroy())
      request.on('error', () => resolve(false))
      request.end(body)
    })

    if (!isStored) {
      await this.#request(services, path, { method, body })
    }
  }

  #request<Answer>(services: FeatureHost, path: string, init: RequestInit): Promise<Answer> {
    return withRetries(this.#edgeUrl, () => services.edge.fetch(path, { ...init, withPass: true }))
  }
}

/**
 * Returns the header that the client's own `fetch` would send. It holds the pass, followed by the
 * encoded access token if there is one.
 */
async function getAuthorization(edgeConnection: Edge): Promise<string> {
  const pass = await obtainPass(edgeConnection)
  const token = await edgeConnection.client.tokens?.latest()

  return `Bearer ${pass}${token ?? ''}`
}
