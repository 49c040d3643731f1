// Encodes and decodes the proposals, messages and proofs of an agreement, whose members vote on
// which values its keys have. ../types.ts explains the fields. Nothing here verifies a signature.
//
// Decoding has two steps. The codecs parse the bytes synchronously, and reject malformed input. The
// `…WithIds` functions then add the ids of proposals and signers, which are hashes and can only be
// computed asynchronously.

import { WireError } from '../../../core/base/formats/bytes.ts'
import * as t from '../../../core/base/formats/codec.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'
import { type Hash, SIZES } from '../../../core/crypto/suite.ts'
import { derivePeerId } from '../../../core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../core/identity/peer-id.ts'
import { peerIdCodec } from '../../../core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../../../core/wire/frame-registry.ts'
import { listedMembers } from '../epoch.ts'
import { isMemberListKey } from '../keys.ts'
import { OPEN_PROPOSALS_MAX, VALIDATORS_MAX, VALUE_BYTES_MAX } from '../limits.ts'
import { comparePeers, isSorted } from '../peer-order.ts'
import type { Ballot, Certificate, Message, SignedProposal, VoteSignature } from '../types.ts'
import { encodeValue, toProposalValue } from '../values.ts'

const VERSION = 1
/** The size of the public key and the signature with which proposals and votes end. */
export const KEY_AND_SIGNATURE_BYTES = SIZES.signaturePublicKey + SIZES.signature
/**
 * The most proposals that one `status` message can approve. Each validator has two quotas of open
 * proposals: one for ordinary ones, and one for housekeeping, such as withdrawing a proposal.
 */
const APPROVALS_MAX = 2 * OPEN_PROPOSALS_MAX * VALIDATORS_MAX

/** A proposal before it is signed. */
export type Draft = Omit<SignedProposal, 'id' | 'proposer' | 'bytes'>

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
/**
 * A draft, followed by its proposer's public key and signature. A parsed proposal keeps these
 * `bytes`, so encoding it just writes them again.
 */
const PROPOSAL = t.mapped(t.sized(t.rest), parseProposal, ({ bytes }) => bytes)

const SIGNED = { keyAndSignature: t.bytes(KEY_AND_SIGNATURE_BYTES) }
/** Says which step of which decision a vote belongs to, and to which state it leads. */
const VOTING_STEP = {
  number: t.u32,
  phase: t.oneOf('offer', 'prepare', 'commit'),
  round: t.u32,
  state: ID,
}
/** What a vote signs. `scope` is the id of the member list, or of the agreement in an offer. */
const BALLOT = t.record({ scope: ID, ...VOTING_STEP, proposal: ID })
/** A whole proposal, with the votes that complete one step. */
const CERTIFICATE = t.record({
  ...VOTING_STEP,
  proposal: PROPOSAL,
  votes: t.list(t.record(SIGNED), { count: t.u16, max: VALIDATORS_MAX }),
})
/** The founding proposal, and the certificates that lead from it to a decision. */
export const PROOF = t.record({ founding: PROPOSAL, certificates: t.list(CERTIFICATE) })

/** A message's first byte is the position of its kind in this object. */
const MESSAGE_KINDS = {
  proposal: { proposal: PROPOSAL },
  vote: { ...VOTING_STEP, proposal: ID, ...SIGNED },
  certificate: CERTIFICATE,
  /** Which round of voting the sender wants to move to, and which proposals it approves. */
  status: { number: t.u32, round: t.u32, approved: t.list(ID, { max: APPROVALS_MAX }) },
  /** Requests the decisions from `number` on. */
  sync: { number: t.u32, continuesSnapshot: t.flag },
  /** Which decision the sender is working on, and whether the edge's storage is full. */
  head: { number: t.u32, isFull: t.flag },
  /** Tells a proposer whether the sender approves. */
  answer: { proposalId: ID, isApproved: t.flag },
  /** A page of the decisions from `number` on that are still in force. */
  snapshot: { number: t.u32, isLast: t.flag, decisions: t.list(CERTIFICATE) },
  /** The edge has not stored the recipient's batch or upload, because its allowance is used up. */
  unpaid: {},
}
export const MESSAGE = t.union(MESSAGE_KINDS)

const SYNC_TYPE = Object.keys(MESSAGE_KINDS).indexOf('sync')

/** Recognizes a `sync` message without decoding it. */
export const isSync = (bytes: Uint8Array): boolean => bytes[0] === SYNC_TYPE

/** Returns the part of a proposal that its proposer signs. */
export function encodeDraft(draft: Draft): Uint8Array {
  const value = encodeValue(draft.key, draft.value)
  const validators = (draft.validators ?? []) as PeerId[]
  return t.encode(DRAFT, { devices: [], ...draft, value, validators })
}

/** Returns the bytes that a vote signs. It is valid only in the `scope` with this id. */
export function encodeBallot(scope: string, ballot: Ballot): Uint8Array {
  return t.encode(BALLOT, { ...ballot, scope })
}

export function encodeMessage(message: Message): Uint8Array {
  if (message.kind === 'snapshot') {
    return t.encode(MESSAGE, { ...message, decisions: message.decisions.map(withSortedVotes) })
  }

  return t.encode(MESSAGE, message.kind === 'certificate' ? withSortedVotes(message) : message)
}

/** `certificates` cover each change of members, followed by the decision itself. */
export function encodeProof(
  founding: SignedProposal,
  certificates: readonly Certificate[],
): Uint8Array<ArrayBuffer> {
  return t.encode(PROOF, { founding, certificates: certificates.map(withSortedVotes) }).slice()
}

/** Verifiers require this order, because it shows that no signer is repeated. */
function withSortedVotes(certificate: Certificate): Certificate {
  const votes = certificate.votes.toSorted((a, b) => comparePeers(a.signer, b.signer))
  return { ...certificate, votes }
}

/** Parses a copy of the bytes, because a proposal outlives the frame in which it arrived. */
function parseProposal(source: Uint8Array): Omit<SignedProposal, 'id' | 'proposer'> {
  const bytes = source.slice()
  const draft = t.decode(DRAFT, bytes.subarray(0, -KEY_AND_SIGNATURE_BYTES))
  const value = toProposalValue(draft.key, draft.value)

  // Only a member list may name validators and their devices.
  if (isMemberListKey(draft.key)) {
    checkValidators(draft.validators, listedMembers({ key: draft.key, value }))
  } else if (draft.validators.length > 0 || draft.devices.length > 0) {
    t.badValue()
  }

  return { ...draft, value, bytes }
}

function checkValidators(validators: readonly string[], members: readonly string[]): void {
  // If no validators are named, all members vote, so the limit applies to them.
  const hasTooManyVoters = validators.length === 0 && members.length > VALIDATORS_MAX
  const namesNonMember = validators.some((peer) => !members.includes(peer))

  if (hasTooManyVoters || namesNonMember || !isSorted(validators)) {
    t.badValue()
  }
}

/** Rejects with a WireError if the bytes are not a valid proposal. */
export async function decodeProposal(hash: Hash, bytes: Uint8Array): Promise<SignedProposal> {
  return proposalWithIds(hash, parseProposal(bytes))
}

/** Rejects with a WireError if the bytes are not a valid message. */
export async function decodeMessage(hash: Hash, bytes: Uint8Array): Promise<Message> {
  return messageWithIds(hash, t.decode(MESSAGE, bytes))
}

/** A `catch` handler for the two functions above, for bytes that may come from an attacker. */
export function ignoreMalformed(error: unknown): undefined {
  if (error instanceof WireError) {
    return undefined
  }

  throw error
}

export async function messageWithIds(
  hash: Hash,
  message: t.Infer<typeof MESSAGE>,
): Promise<Message> {
  if (message.kind === 'proposal') {
    return { ...message, proposal: await proposalWithIds(hash, message.proposal) }
  }

  if (message.kind === 'vote') {
    return { ...message, ...(await withSignerId(hash, message.keyAndSignature)) }
  }

  if (message.kind === 'snapshot') {
    const decisions = message.decisions.map((each) => certificateWithIds(hash, each))
    return { ...message, decisions: await Promise.all(decisions) }
  }

  return message.kind === 'certificate' ? certificateWithIds(hash, message) : message
}

export async function certificateWithIds(
  hash: Hash,
  parsed: t.Infer<typeof CERTIFICATE>,
): Promise<Certificate> {
  const votes = await Promise.all(
    parsed.votes.map(({ keyAndSignature }) => withSignerId(hash, keyAndSignature)),
  )
  const proposal = await proposalWithIds(hash, parsed.proposal)

  return { ...parsed, kind: 'certificate', proposal, votes }
}

export async function proposalWithIds(
  hash: Hash,
  parsed: t.Infer<typeof PROPOSAL>,
): Promise<SignedProposal> {
  const { signer } = await withSignerId(hash, parsed.bytes.subarray(-KEY_AND_SIGNATURE_BYTES))
  const digest = await hash.sha256(parsed.bytes)

  return { ...parsed, id: toBase64url(digest), proposer: signer }
}

async function withSignerId(hash: Hash, keyAndSignature: Uint8Array): Promise<VoteSignature> {
  const publicKey = keyAndSignature.subarray(0, SIZES.signaturePublicKey)
  return { signer: peerIdText(await derivePeerId(hash, publicKey)), keyAndSignature }
}
