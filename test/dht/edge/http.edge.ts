// Helpers for edge tests of the DHT's HTTP API: peers with keys, and functions that store, sign and
// provide.

import { CID } from 'multiformats/cid'
import { create } from 'multiformats/hashes/digest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { platformSuite } from '../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { identityFromSeed, type Signer } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { signProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { type NewRecord, signRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import { encodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { passFor } from '../../support/clients/passes.ts'
import { fetchDescribed } from '../../support/edge/openapi-response.ts'

export const ORIGIN = 'https://edge.example'
export const RECORD_TYPE = 'application/vnd.waypost.record'
const RAW = 0x55

export const suite = (await platformSuite(crypto.subtle as unknown as Subtle)) as Suite

export function newPeer(): Promise<Signer> {
  return identityFromSeed(suite, crypto.getRandomValues(new Uint8Array(32)))
}

export const randomBytes = (length: number) => crypto.getRandomValues(new Uint8Array(length))

export async function cidOf(bytes: Uint8Array): Promise<string> {
  return cidText(await suite.hash.sha256(bytes))
}

export function cidText(digest: Uint8Array, code = 0x12): string {
  return CID.createV1(RAW, create(code, digest)).toString()
}

interface FetchOptions extends RequestInit {
  readonly as?: Signer
  readonly network?: string
}

export async function fetchEdge(
  path: string,
  { as, network, ...init }: FetchOptions = {},
): Promise<Response> {
  const pass = as && (await passFor(as.id, { network }))
  const headers = { ...(pass && { Authorization: `Bearer ${pass}` }), ...init.headers }
  const url = new URL(path, ORIGIN)

  if (network !== undefined) {
    url.searchParams.set('network', network)
  }

  return fetchDescribed(url.href, { ...init, headers })
}

export async function putValue(as: Signer, bytes: Uint8Array, query = ''): Promise<Response> {
  return fetchEdge(`/v1/dht/records/${await cidOf(bytes)}${query}`, {
    as,
    method: 'PUT',
    body: bytes as never,
  })
}

/** Stores a signed record. `as` may be a peer other than the record's owner. */
export function putRecord(as: Signer, key: Uint8Array, bytes: Uint8Array): Promise<Response> {
  const headers = { 'Content-Type': RECORD_TYPE }
  return fetchEdge(`/v1/dht/records/${peerIdText(key)}`, {
    as,
    method: 'PUT',
    headers,
    body: bytes as never,
  })
}

export function signName(peer: Signer, terms: Partial<NewRecord> = {}) {
  const now = { createdMs: Date.now(), ttlSeconds: 3_600, sequence: 1n, value: utf8('a value') }
  return signRecord(suite, peer, { kind: 'name', ...now, ...terms })
}

export function signAnnouncement(
  peer: Signer,
  addresses: readonly string[] = [],
  capabilities: readonly string[] = [],
) {
  const fields = { addresses, capabilities, rooms: ['lobby'], mailbox: true, region: 'weur' }
  return signName(peer, { kind: 'announcement', value: encodeAnnouncement(fields) })
}

export async function postProviderList(
  peer: Signer,
  keys: readonly Uint8Array[],
  region = 'weur',
): Promise<Response> {
  const terms = { ttlSeconds: 3_600, region, createdMs: Date.now() }
  const body = (await signProviderList(peer, keys, terms)) as Uint8Array<ArrayBuffer>
  return fetchEdge('/v1/dht/providers', { as: peer, method: 'POST', body })
}
