// The entry point of `waypost/dht/reader`, which reads from the DHT of an open edge without a
// client.
//
// It requests and verifies a record with the same functions as `openDht()`. Whatever it imports
// ends up in a page that only reads, so it must not import rooms, links or identities.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import type { Signatures } from '../../protocol/core/crypto/suite.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { chooseHash, chooseSignatures } from '../../protocol/dht/crypto/reader-suite.ts'
import { nameKey } from '../../protocol/dht/crypto/record-signature.ts'
import {
  type ParsedSignedRecord,
  readSignedRecord,
} from '../../protocol/dht/records/signed-record.ts'
import type { Key } from '../../protocol/dht/types.ts'
import {
  type CallOptions,
  checkNetwork,
  checkOptions,
  getSuiteOptions,
  parseEdgeUrl,
  wallClockMs,
  within,
} from '../host/index.ts'
import type { AnyCid, ResolvedName } from './api.ts'
import { contentOf, parseContentAddress, RAW } from './content/cids.ts'
import { type DhtEdge, fetchRecord } from './edge-source.ts'
import { noSuchRecordError } from './errors.ts'
import { decodeNameValue, nameToSalt } from './names.ts'
import {
  checkRecord,
  type FoundRecord,
  type RecordKind,
  toGetRequest,
  toVerdict,
  valueOrThrow,
} from './verdicts.ts'

export { hasErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'

/** The options of `createDhtReader()`. */
export interface DhtReaderOptions {
  /** The address of an open edge. In a page, it may be relative. */
  readonly edge: string
  /** The network in which the records were published. Default: 'default'. */
  readonly network?: string
  /** Replaces the global `fetch`, for example to call a Worker's service binding. */
  readonly fetch?: (url: string, init: RequestInit) => Promise<Response>
}

/**
 * Reads from the edge's DHT, and verifies every answer on this device. Its methods reject like
 * those of a `Dht`, and with `not-allowed` if the edge is closed.
 */
export interface DhtReader {
  /**
   * Downloads content of up to 65,024 bytes. Larger content is not at the edge, so it is
   * `not-found` here.
   *
   * @example
   * const bytes = await createDhtReader({ edge: '/edge' }).get(cid)
   */
  get(cid: AnyCid, options?: CallOptions): Promise<Uint8Array<ArrayBuffer>>
  /**
   * Looks up a name that a peer has published. It checks the expiry by this device's clock. A
   * reader remembers nothing, so compare `sequence` if you must never go back to an older version.
   *
   * @example
   * const { value } = await createDhtReader({ edge: '/edge' }).resolve(peerId, 'scores')
   */
  resolve(peer: PeerId | string, name: string, options?: CallOptions): Promise<ResolvedName>
}

/**
 * Creates a reader for the DHT of an open edge, in a page, a Worker or a server. Each read is one
 * HTTP request. A reader has no identity and no connections, so there is nothing to close.
 *
 * @example
 * const reader = createDhtReader({ edge: '/edge' })
 * const { value } = await reader.resolve(peerId, 'scores')
 * const bytes = await reader.get(String(value))
 */
export function createDhtReader(options: DhtReaderOptions): DhtReader {
  const edge = createAnonymousEdge(options)

  return {
    get: (cid, limits) => runCall('get', limits, (signal) => getContent(edge, cid, signal)),
    resolve: (peer, name, limits) =>
      runCall('resolve', limits, (signal) => resolveName(edge, peer, name, signal)),
  }
}

function createAnonymousEdge(options: DhtReaderOptions): DhtEdge {
  checkOptions('createDhtReader', options, ['edge', 'network', 'fetch'])
  const url = parseEdgeUrl('createDhtReader', options?.edge)

  const { network = DEFAULT_NETWORK, fetch: customFetch } = options
  checkNetwork('createDhtReader', network)

  if (customFetch !== undefined && typeof customFetch !== 'function') {
    throw new TypeError('createDhtReader: fetch must be a function')
  }

  return {
    url,
    async fetch(path, init) {
      const target = new URL(path, url)
      target.searchParams.set('network', network)

      const response = await (customFetch ?? fetch)(target.href, { ...init, credentials: 'omit' })
      if (response.status !== 401) {
        return response
      }

      await response.body?.cancel()
      throw new WaypostError('not-allowed', `${url.origin} allows no anonymous reads`, {
        hint: 'On a closed edge, read with a client and `openDht()`.',
      })
    },
  }
}

async function runCall<Result>(
  method: keyof DhtReader,
  options: CallOptions | undefined,
  work: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  checkOptions(method, options, ['timeoutMs', 'signal'])

  // A reader never closes.
  return within(method, { ...options, closed: new AbortController().signal }, work)
}

async function getContent(edge: DhtEdge, cid: AnyCid, signal: AbortSignal) {
  const address = parseContentAddress('get', cid)
  const { codec, block } = address

  // Only content that consists of a single block can be a value at the edge.
  const found = codec === RAW ? await findRecord(edge, block.digest, 'value', signal) : undefined
  const content = found && contentOf(found.record, block)
  if (content === undefined) {
    throw new WaypostError('not-found', `the edge does not have ${address.cid}`, {
      hint: 'It may have expired. Content above 65,024 bytes needs `openDht()`.',
    })
  }

  return content
}

async function resolveName(edge: DhtEdge, peer: string, name: string, signal: AbortSignal) {
  const hash = await chooseHash(getSuiteOptions())
  const key = await nameKey(hash, parsePeerId(peer), nameToSalt('resolve', name))

  const found = await findRecord(edge, key, 'name', signal)
  if (found === undefined) {
    throw noSuchRecordError('name')
  }

  // The record has been verified, so it can be parsed.
  const { value, sequence } = readSignedRecord(found.record.bytes) as ParsedSignedRecord
  return { value: decodeNameValue(value), sequence, expiresAt: found.expiresAtMs }
}

/** A value has no signature, so we load no code for one. */
const NO_SIGNATURES = { verify: async () => false }

/**
 * This holds the result and not its promise. In a Worker, a promise that one request has created
 * may never resolve for another.
 */
let chosenSignatures: Signatures | undefined

async function loadSignatures(): Promise<Signatures> {
  chosenSignatures ??= await chooseSignatures(getSuiteOptions())
  return chosenSignatures
}

/** Resolves to the verified record, or to undefined if the edge says that there is none. */
async function findRecord(
  edge: DhtEdge,
  key: Key,
  kind: RecordKind,
  signal: AbortSignal,
): Promise<FoundRecord | undefined> {
  const hash = await chooseHash(getSuiteOptions())
  const [answer, signatures] = await Promise.all([
    fetchRecord({ edge, hash, signal }, toGetRequest(key, kind)),
    kind === 'value' ? NO_SIGNATURES : loadSignatures(),
  ])

  const verifier = { suite: { hash, signatures }, dateMs: wallClockMs }
  const verdict = await toVerdict(answer, (record) => checkRecord(verifier, record, key, kind))
  return valueOrThrow(verdict)
}
