// Encodes and decodes proposals, messages and proofs. README.md describes their layouts. Nothing
// here verifies a signature.
//
// Decoding has two steps. The codecs parse the bytes synchronously, and reject malformed input. The
// `identify` functions then add the ids of proposals and signers, which are hashes and can only be
// computed asynchronously.
//
// A proposal is a signed request to set a key. The keys `members` and `founding` hold lists of peer
// ids, and all other keys hold CBOR. Each vote signs a *ballot*, and a *certificate* is a proposal
// with enough votes from the validators of its epoch.

import { WireError } from '../../core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../core/base/cbor.ts'
import * as t from '../../core/base/codec.ts'
import { fromBase64url, toBase64url } from '../../core/base/encoding.ts'
import { type Hash, SIZES } from '../../core/crypto/suite.ts'
import { derivePeerId } from '../../core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../core/identity/peer-id.ts'
import { parsePeerId, peerIdCodec } from '../../core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../../core/wire/frame-registry.ts'
import { isRuleKey } from '../ledger.ts'
import {
  MEMBERS_MAX,
  OPEN_PROPOSALS_MAX,
  RULE_VALUE_BYTES_MAX,
  VALIDATORS_MAX,
  VALUE_BYTES_MAX,
} from '../limits.ts'
import type { Ballot, Certificate, Message, Signed, SignedProposal } from '../types.ts'

const VERSION = 1
/** The size of the public key and the signature with which proposals and votes end. */
export const KEY_AND_SIGNATURE_BYTES = SIZES.signaturePublicKey + SIZES.signature
/**
 * The most proposals that one `status` message can approve. Each validator may have a full set of
 * open proposals, and as many again that withdraw a proposal or move its vote to another device.
 */
const APPROVALS_MAX = 2 * OPEN_PROPOSALS_MAX * VALIDATORS_MAX

const PEER_LIST = t.list(peerIdCodec)

export const idBytes = (id: string): Uint8Array => fromBase64url(id) as Uint8Array

const isMemberListKey = (key: string) => key === 'members' || key === 'founding'

/** Returns the members in a list. A founding list begins with the edge, which is not one. */
const listedMembers = (key: string, peers: readonly string[]) =>
  peers.slice(key === 'founding' ? 1 : 0)

/** Returns the peers without duplicates, sorted by the bytes of their ids. */
export function sortPeers(peers: Iterable<string>): string[] {
  return [...new Set(peers)].sort((a, b) => (sortsBefore(a, b) ? -1 : 1))
}

function sortsBefore(a: string, b: string): boolean {
  const first = parsePeerId(a)
  const second = parsePeerId(b)
  const differsAt = first.findIndex((byte, index) => byte !== second[index])

  return (first[differsAt] ?? 0) < (second[differsAt] ?? 0)
}

/** Returns true if the ids are in ascending order, which also means that none is repeated. */
export const isSorted = (peers: readonly string[]) =>
  peers.slice(1).every((peer, index) => sortsBefore(peers[index] as string, peer))

export function encodeValue(key: string, value: unknown): Uint8Array {
  if (!isMemberListKey(key)) {
    return encodeCbor([value], 'value')
  }

  return t.encode(PEER_LIST, value as PeerId[])
}

/**
 * Validates a value. Member lists and the values that the ledger's rules read, such as bans, are
 * returned decoded. The application's values stay encoded.
 */
function decodeValue(key: string, bytes: Uint8Array): unknown {
  if (isMemberListKey(key)) {
    const peers = t.decode(PEER_LIST, bytes)
    const members = listedMembers(key, peers)
    const isValid = members.length > 0 && members.length <= MEMBERS_MAX && isSorted(members)

    return isValid ? peers : t.badValue()
  }

  const values = decodeCbor(bytes)
  const isTooLarge = isRuleKey(key) && bytes.length > RULE_VALUE_BYTES_MAX
  if (values.length !== 1 || isTooLarge) {
    t.badValue()
  }

  return isRuleKey(key) ? values[0] : bytes
}

/** Returns the decoded value of a proposal, as a copy that the application may modify. */
export function copyValue({ key, value }: SignedProposal): unknown {
  if (isMemberListKey(key)) {
    return [...(value as string[])]
  }

  return isRuleKey(key) ? value : decodeCbor(value as Uint8Array)[0]
}

/** A proposal before it is signed. */
export type Draft = Pick<
  SignedProposal,
  'agreement' | 'timeMs' | 'seen' | 'key' | 'value' | 'validators' | 'devices'
>

const ID = t.base64url(SIZES.hash)
const DRAFT_FIELDS = t.record({
  agreement: ID,
  timeMs: t.u64,
  /** The number of the newest decision that the proposer had seen. */
  seen: t.u32,
  key: t.checked(t.sized(t.text, t.u8), (key) => key !== ''),
  value: t.sized(t.rest, t.atMost(t.u16, VALUE_BYTES_MAX)),
  validators: t.list(peerIdCodec, { count: t.u8, max: VALIDATORS_MAX }),
  devices: t.sized(t.list(t.base64url(SESSION_BYTES), { max: VALIDATORS_MAX })),
})
const DRAFT = t.prefixed(VERSION, DRAFT_FIELDS)
const PROPOSAL = t.mapped(t.sized(t.rest), parseProposal, ({ bytes }) => bytes)
const SIGNATURE_FIELD = { signature: t.bytes(KEY_AND_SIGNATURE_BYTES) }
const HEADER = {
  number: t.u32,
  phase: t.oneOf('offer', 'prepare', 'commit'),
  round: t.u32,
}
const BALLOT = t.record({ scope: ID, ...HEADER, proposal: ID })
const CERTIFICATE = t.record({
  ...HEADER,
  proposal: PROPOSAL,
  votes: t.list(t.record(SIGNATURE_FIELD), { count: t.u16, max: VALIDATORS_MAX }),
})
export const PROOF = t.record({ anchor: PROPOSAL, certificates: t.list(CERTIFICATE) })
/** ../types.ts describes each kind of message. */
export const MESSAGE = t.union({
  proposal: { proposal: PROPOSAL },
  vote: { ...HEADER, proposal: ID, ...SIGNATURE_FIELD },
  certificate: CERTIFICATE,
  status: { number: t.u32, round: t.u32, approved: t.list(ID, { max: APPROVALS_MAX }) },
  sync: { number: t.u32, takesCheckpoint: t.flag },
  head: { number: t.u32, isFull: t.flag },
  answer: { proposal: ID, isApproved: t.flag },
})

/** The type byte of a `sync` message, which is the index of `sync` in `MESSAGE`. */
const SYNC_TYPE = 4

/** Recognizes a `sync` message without decoding it. */
export const isSync = (bytes: Uint8Array): boolean => bytes[0] === SYNC_TYPE

/** Returns the part of a proposal that its proposer signs. */
export function encodeDraft(draft: Draft): Uint8Array {
  const value = encodeValue(draft.key, draft.value)
  const validators = (draft.validators ?? []) as PeerId[]
  return t.encode(DRAFT, { devices: [], ...draft, value, validators })
}

/** Returns the bytes that a vote signs. `scope` is the id of the epoch or of the agreement. */
export function encodeBallot(scope: string, ballot: Ballot): Uint8Array {
  return t.encode(BALLOT, { ...ballot, scope })
}

export function encodeMessage(message: Message): Uint8Array {
  return t.encode(MESSAGE, message.kind === 'certificate' ? withSortedVotes(message) : message)
}

/**
 * `anchor` is the proposal that began an epoch. `certificates` cover each later change of members,
 * followed by the decision itself.
 */
export function encodeProof(
  anchor: SignedProposal,
  certificates: readonly Certificate[],
): Uint8Array<ArrayBuffer> {
  return t.encode(PROOF, { anchor, certificates: certificates.map(withSortedVotes) }).slice()
}

function withSortedVotes(certificate: Certificate): Certificate {
  const votes = certificate.votes.toSorted((a, b) => (sortsBefore(a.signer, b.signer) ? -1 : 1))
  return { ...certificate, votes }
}

/** Parses a copy of the bytes, because a proposal outlives the frame in which it arrived. */
function parseProposal(source: Uint8Array): Omit<SignedProposal, 'id' | 'proposer'> {
  const bytes = source.slice()
  const draft = t.decode(DRAFT, bytes.subarray(0, -KEY_AND_SIGNATURE_BYTES))
  const value = decodeValue(draft.key, draft.value)

  // Only a member list may name validators and their devices.
  if (isMemberListKey(draft.key)) {
    checkValidators(draft.validators, listedMembers(draft.key, value as string[]))
  } else if (draft.validators.length > 0 || draft.devices.length > 0) {
    t.badValue()
  }

  return { ...draft, value, bytes }
}

function checkValidators(validators: readonly string[], members: readonly string[]): void {
  // If no validators are named, all members vote.
  const hasTooManyValidators = validators.length === 0 && members.length > VALIDATORS_MAX
  const areAllMembers = validators.every((peer) => members.includes(peer))

  if (hasTooManyValidators || !areAllMembers || !isSorted(validators)) {
    t.badValue()
  }
}

/** Rejects with a WireError if the bytes are not a valid proposal. */
export async function decodeProposal(hash: Hash, bytes: Uint8Array): Promise<SignedProposal> {
  return identifyProposal(hash, parseProposal(bytes))
}

/** Rejects with a WireError if the bytes are not a valid message. */
export async function decodeMessage(hash: Hash, bytes: Uint8Array): Promise<Message> {
  return identifyMessage(hash, t.decode(MESSAGE, bytes))
}

/** A `catch` handler for the two functions above, for bytes that may come from an attacker. */
export function ignoreMalformed(error: unknown): undefined {
  if (error instanceof WireError) {
    return undefined
  }

  throw error
}

export async function identifyMessage(
  hash: Hash,
  message: t.Infer<typeof MESSAGE>,
): Promise<Message> {
  if (message.kind === 'proposal') {
    return { ...message, proposal: await identifyProposal(hash, message.proposal) }
  }

  if (message.kind === 'vote') {
    return { ...message, ...(await identifySigner(hash, message.signature)) }
  }

  return message.kind === 'certificate' ? identifyCertificate(hash, message) : message
}

export async function identifyCertificate(
  hash: Hash,
  parsed: t.Infer<typeof CERTIFICATE>,
): Promise<Certificate> {
  const votes = await Promise.all(
    parsed.votes.map(({ signature }) => identifySigner(hash, signature)),
  )
  const proposal = await identifyProposal(hash, parsed.proposal)

  return { ...parsed, kind: 'certificate', proposal, votes }
}

export async function identifyProposal(
  hash: Hash,
  parsed: t.Infer<typeof PROPOSAL>,
): Promise<SignedProposal> {
  const { signer } = await identifySigner(hash, parsed.bytes.subarray(-KEY_AND_SIGNATURE_BYTES))
  const digest = await hash.sha256(parsed.bytes)

  return { ...parsed, id: toBase64url(digest), proposer: signer }
}

async function identifySigner(hash: Hash, signature: Uint8Array): Promise<Signed> {
  const publicKey = signature.subarray(0, SIZES.signaturePublicKey)
  return { signer: peerIdText(await derivePeerId(hash, publicKey)), signature }
}

/**
 * The frames that the edge sends. Refusals are frames of the core, and have a different type byte.
 */
export const EDGE_FRAME = t.union(
  {
    batch: { messages: t.list(t.sized(t.rest, t.u32)) },
    /**
     * The first frame on a socket. `founding` is empty if the agreement has not been founded yet.
     * In that case, the edge sends a second welcome after the founding.
     */
    welcome: { edge: peerIdCodec, pass: t.sized(t.text, t.u8), founding: t.rest },
  },
  { first: 0xa0 },
)
export type Welcome = Extract<t.Infer<typeof EDGE_FRAME>, { kind: 'welcome' }>

export function encodeBatch(messages: readonly Uint8Array[]): Uint8Array {
  return t.encode(EDGE_FRAME, { kind: 'batch', messages })
}
