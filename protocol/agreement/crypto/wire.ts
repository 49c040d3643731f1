// Encodes and decodes vertices and messages, whose layouts are in README.md. Decoding computes hashes, so it
// is asynchronous. It does not verify signatures.

import { Reader, utf8, WireError, Writer } from '../../core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../core/base/cbor.ts'
import * as t from '../../core/base/codec.ts'
import { fromBase64url, toBase64url } from '../../core/base/encoding.ts'
import { type Hash, SIZES } from '../../core/crypto/suite.ts'
import { peerIdOf } from '../../core/identity/keys.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { parsePeerId, peerIdCodec, peerIdText } from '../../core/identity/peer-id.ts'
import { isRuleKey } from '../ledger.ts'
import { MEMBERS_MAX, RULE_VALUE_BYTES_MAX, VALUE_BYTES_MAX } from '../limits.ts'
import type { Ballot, Certificate, Message, Signed, Vertex } from '../types.ts'

const VERSION = 1
const KINDS = ['proposal', 'vote', 'certificate', 'status', 'sync', 'head'] as const
const PHASES = ['offer', 'prepare', 'commit', 'precommit'] as const
export const SIGNED_BYTES = SIZES.signaturePublicKey + SIZES.signature
/** Maximum number of approvals in one status message. It allows for two open proposals from each of 500 members. */
const APPROVALS_MAX = 1_024

export const idBytes = (id: string): Uint8Array => fromBase64url(id) as Uint8Array
const readId = (reader: Reader) => toBase64url(reader.bytes(SIZES.hash))
const PEER_LIST = t.list(peerIdCodec)
const isList = (key: string) => key === 'members' || key === 'founding'

function expect(condition: boolean): asserts condition {
  if (!condition) throw new WireError('bad-value')
}

/** Returns the peers without duplicates, sorted by the bytes of their ids. */
export function sortPeers(peers: Iterable<string>): string[] {
  return [...new Set(peers)].sort((a, b) => (isBefore(a, b) ? -1 : 1))
}

function isBefore(a: string, b: string): boolean {
  const [first, second] = [parsePeerId(a), parsePeerId(b)]
  const at = first.findIndex((byte, index) => byte !== second[index])
  return (first[at] ?? 0) < (second[at] ?? 0)
}

const isSorted = (peers: readonly string[]) =>
  peers.slice(1).every((peer, at) => isBefore(peers[at] as string, peer))

export function encodeValue(key: string, value: unknown): Uint8Array {
  if (!isList(key)) return encodeCbor([value], 'value')
  return t.encode(PEER_LIST, value as PeerId[])
}

function decodeValue(key: string, bytes: Uint8Array): unknown {
  if (!isList(key)) {
    const values = decodeCbor(bytes)
    expect(values.length === 1 && (!isRuleKey(key) || bytes.length <= RULE_VALUE_BYTES_MAX))
    return isRuleKey(key) ? values[0] : bytes
  }
  const peers = t.decode(PEER_LIST, bytes)
  const members = peers.slice(key === 'founding' ? 1 : 0)
  expect(members.length > 0 && members.length <= MEMBERS_MAX && isSorted(members))
  return peers
}

/** Returns a new copy of the value, as it was proposed. */
export function copyOfValue({ key, value }: Vertex): unknown {
  if (isList(key)) return [...(value as string[])]
  return isRuleKey(key) ? value : decodeCbor(value as Uint8Array)[0]
}

export type Draft = Pick<Vertex, 'agreement' | 'timeMs' | 'seen' | 'key' | 'value'>

/** Returns the part of a vertex that its proposer signs. */
export function encodeDraft({ agreement, timeMs, seen, key, value }: Draft): Uint8Array {
  const [keyBytes, valueBytes] = [utf8(key), encodeValue(key, value)]
  const writer = new Writer().u8(VERSION).bytes(idBytes(agreement)).u64(timeMs).u32(seen)
  return writer.u8(keyBytes.length).bytes(keyBytes).u16(valueBytes.length).bytes(valueBytes).done()
}

export async function decodeVertex(hash: Hash, source: Uint8Array): Promise<Vertex> {
  const bytes = source.slice()
  const reader = new Reader(bytes)
  expect(reader.u8() === VERSION)
  const [agreement, timeMs, seen] = [readId(reader), reader.u64(), reader.u32()]
  const key = reader.text(reader.u8())
  const valueBytes = reader.bytes(reader.u16())
  expect(key !== '' && valueBytes.length <= VALUE_BYTES_MAX)
  const value = decodeValue(key, valueBytes)
  const { signer: proposer } = await readSigned(hash, reader)
  reader.end()
  return { id: toBase64url(await hash.sha256(bytes)), agreement, proposer, timeMs, seen, key, value, bytes }
}

export const writeVertex = (writer: Writer, { bytes }: Vertex): Writer =>
  writer.u16(bytes.length).bytes(bytes)
export const readVertex = (hash: Hash, reader: Reader): Promise<Vertex> =>
  decodeVertex(hash, reader.bytes(reader.u16()))

async function readSigned(hash: Hash, reader: Reader): Promise<Signed> {
  const signature = reader.bytes(SIGNED_BYTES)
  return {
    signer: peerIdText(await peerIdOf(hash, signature.subarray(0, SIZES.signaturePublicKey))),
    signature,
  }
}

function writeHeader(writer: Writer, { phase, number, round }: Omit<Ballot, 'vertex'>): Writer {
  return writer.u32(number).u8(PHASES.indexOf(phase)).u32(round)
}

function readHeader(reader: Reader): Omit<Ballot, 'vertex'> {
  const [number, phase, round] = [reader.u32(), PHASES[reader.u8()], reader.u32()]
  expect(phase !== undefined)
  return { number, phase, round }
}

export const writeBallot = (writer: Writer, ballot: Ballot): Writer =>
  writeHeader(writer, ballot).bytes(idBytes(ballot.vertex))

export function writeCertificate(writer: Writer, certificate: Certificate): Writer {
  const votes = [...certificate.votes].sort((a, b) => (isBefore(a.signer, b.signer) ? -1 : 1))
  writeVertex(writeHeader(writer, certificate), certificate.vertex).u8(Math.min(votes.length, 255))
  if (votes.length >= 255) writer.u8(votes.length - 255)
  return votes.reduce((all, { signature }) => all.bytes(signature), writer)
}

export async function readCertificate(hash: Hash, reader: Reader): Promise<Certificate> {
  const header = readHeader(reader)
  const vertex = await readVertex(hash, reader)
  const first = reader.u8()
  const length = first < 255 ? first : first + reader.u8()
  const votes: Signed[] = []
  while (votes.length < length) votes.push(await readSigned(hash, reader))
  expect(isSorted(votes.map(({ signer }) => signer)))
  return { kind: 'certificate', ...header, vertex, votes }
}

export function encodeMessage(message: Message): Uint8Array {
  const writer = new Writer().u8(KINDS.indexOf(message.kind))
  switch (message.kind) {
    case 'proposal':
      return writeVertex(writer, message.vertex).done()
    case 'vote':
      return writeBallot(writer, message).bytes(message.signature).done()
    case 'certificate':
      return writeCertificate(writer, message).done()
    case 'status':
      writer.u32(message.number).u32(message.round)
      return message.approved.reduce((all, id) => all.bytes(idBytes(id)), writer).done()
    case 'sync':
      writer.u32(message.number)
      return (message.takesCheckpoint ? writer.u8(1) : writer).done()
    case 'head':
      return writer.u32(message.number).u8(Number(message.isFull)).done()
  }
}

/**
 * Returns the decision number of a vote, or of a certificate other than an offer. Verifying such a message requires the member
 * list that was in force for that decision.
 */
export function votedNumber(bytes: Uint8Array): number | undefined {
  const reader = new Reader(bytes)
  const kind = KINDS[reader.u8()]
  if (kind !== 'vote' && kind !== 'certificate') return undefined
  const { number, phase } = readHeader(reader)
  return kind === 'certificate' && phase === 'offer' ? undefined : number
}

export const isSync = (bytes: Uint8Array): boolean => bytes[0] === KINDS.indexOf('sync')

/** Throws a WireError if the bytes are not a valid message. */
export async function decodeMessage(hash: Hash, bytes: Uint8Array): Promise<Message> {
  const reader = new Reader(bytes)
  const message = await readMessage(hash, reader)
  reader.end()
  return message
}

async function readMessage(hash: Hash, reader: Reader): Promise<Message> {
  const kind = KINDS[reader.u8()]
  switch (kind) {
    case 'proposal':
      return { kind, vertex: await readVertex(hash, reader) }
    case 'vote':
      return { kind, ...readHeader(reader), vertex: readId(reader), ...(await readSigned(hash, reader)) }
    case 'certificate':
      return readCertificate(hash, reader)
    case 'status': {
      const [number, round, length] = [reader.u32(), reader.u32(), reader.remaining / SIZES.hash]
      expect(length <= APPROVALS_MAX)
      return { kind, number, round, approved: Array.from({ length }, () => readId(reader)) }
    }
    case 'sync':
      return { kind, number: reader.u32(), takesCheckpoint: reader.remaining > 0 && reader.u8() === 1 }
    case 'head':
      return { kind, number: reader.u32(), isFull: reader.u8() === 1 }
    default:
      throw new WireError('unknown-type')
  }
}

/** The frames that the edge sends. Refusals are frames of the core, and have a different type byte. */
export const EDGE_FRAME = t.union(
  {
    batch: { messages: t.list(t.sized(t.rest, t.u32)) },
    /** The first frame on a socket. `founding` is empty until the agreement is founded, when the edge sends it again. */
    welcome: { edge: peerIdCodec, pass: t.sized(t.text, t.u8), founding: t.rest },
  },
  { first: 0xa0 },
)
export type EdgeFrame = t.Infer<typeof EDGE_FRAME>
export type Welcome = Extract<EdgeFrame, { kind: 'welcome' }>

export function encodeBatch(messages: readonly Uint8Array[]): Uint8Array {
  return t.encode(EDGE_FRAME, { kind: 'batch', messages })
}
