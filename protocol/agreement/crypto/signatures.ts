// Signs and verifies the messages with which the members of an agreement vote on a numbered
// sequence of decisions. The state machines receive only messages that have passed these checks.
//
// Proposals are signed, and the founding one creates the agreement. In each round, a leader signs
// an offer of one proposal, and each vote signs a *ballot* for it. A *certificate* is a proposal
// with a quorum of votes, or with the leader's signature for an offer.
//
// Votes are checked against the validators of one epoch, because the members can change. To prove a
// decision, a chain of certificates leads to it from a trusted proposal, through each such change.

import { tryDecode } from '../../core/base/basic-codecs.ts'
import { concat, utf8 } from '../../core/base/bytes.ts'
import { toBase64url } from '../../core/base/encoding.ts'
import { type Hash, SIZES, type SigningKey, type Suite } from '../../core/crypto/suite.ts'
import { Epoch, type Ledger } from '../ledger.ts'
import type { Ballot, Certificate, Message, Signed, SignedProposal } from '../types.ts'
import {
  type Draft,
  decodeProposal,
  encodeBallot,
  encodeDraft,
  identifyCertificate,
  identifyMessage,
  identifyProposal,
  isSorted,
  KEY_AND_SIGNATURE_BYTES,
  MESSAGE,
  PROOF,
} from './wire.ts'

export type Crypto = Pick<Suite, 'hash' | 'signatures'>

const PROPOSAL_CONTEXT = utf8('waypost/1 vertex')
const VOTE_CONTEXT = utf8('waypost/1 vote')
const PASSWORD_TAG_BYTES = 16

/**
 * A founding proposal carries this hash in place of an agreement id, so that it cannot be replayed
 * in another room.
 */
export async function roomHash(hash: Hash, objectName: string): Promise<string> {
  return toBase64url(await hash.sha256(utf8(`waypost/1 agreement ${objectName}`)))
}

/**
 * Derives the tag that identifies a password-protected room's agreement. The tag is sent only to
 * the edge, which cannot recover the password key from it.
 */
export async function passwordTag(hash: Hash, passwordKey: Uint8Array): Promise<string> {
  const mac = await hash.hmac(passwordKey, utf8('waypost/1 agreement tag'))
  return toBase64url(mac.subarray(0, PASSWORD_TAG_BYTES))
}

export async function signProposal(
  hash: Hash,
  key: SigningKey,
  draft: Draft,
): Promise<SignedProposal> {
  const body = encodeDraft(draft)
  const signature = await key.sign(PROPOSAL_CONTEXT, body)

  return decodeProposal(hash, concat([body, key.publicKey, signature]))
}

/** Resolves to true if the proposal names this agreement, and its proposer's signature is valid. */
export async function isSignedFor(
  crypto: Crypto,
  agreement: string,
  proposal: SignedProposal,
): Promise<boolean> {
  const body = proposal.bytes.subarray(0, -KEY_AND_SIGNATURE_BYTES)
  const keyAndSignature = proposal.bytes.subarray(-KEY_AND_SIGNATURE_BYTES)

  return proposal.agreement === agreement && verify(crypto, keyAndSignature, PROPOSAL_CONTEXT, body)
}

function verify(
  { signatures }: Crypto,
  keyAndSignature: Uint8Array,
  context: Uint8Array,
  message: Uint8Array,
) {
  const publicKey = keyAndSignature.subarray(0, SIZES.signaturePublicKey)
  const signature = keyAndSignature.subarray(SIZES.signaturePublicKey)

  return signatures.verify(publicKey, context, message, signature)
}

/**
 * Returns the bytes to sign for a ballot. A vote includes the id of the epoch, so that it cannot be
 * counted under a different list of members. An offer, with which the leader of a round puts a
 * proposal to the vote, includes the id of the agreement instead.
 */
function ballotBytes(agreement: string, epoch: Epoch, ballot: Ballot): Uint8Array {
  return encodeBallot(ballot.phase === 'offer' ? agreement : epoch.id, ballot)
}

/**
 * Signs a ballot, and resolves to the vote's `signature` field: the public key followed by the
 * signature.
 */
export async function signBallot(
  key: SigningKey,
  agreement: string,
  epoch: Epoch,
  ballot: Ballot,
): Promise<Uint8Array> {
  const signature = await key.sign(VOTE_CONTEXT, ballotBytes(agreement, epoch, ballot))
  return concat([key.publicKey, signature])
}

async function areSignaturesValid(
  crypto: Crypto,
  bytes: Uint8Array,
  votes: readonly Signed[],
): Promise<boolean> {
  for (const { signature } of votes) {
    if (!(await verify(crypto, signature, VOTE_CONTEXT, bytes))) {
      return false
    }
  }

  return true
}

async function areValidatorVotes(
  crypto: Crypto,
  epoch: Epoch,
  ballot: Ballot,
  votes: readonly Signed[],
): Promise<boolean> {
  // An offer is valid only inside a certificate, never as a vote.
  if (ballot.phase === 'offer' || !votes.every(({ signer }) => epoch.isValidator(signer))) {
    return false
  }

  return areSignaturesValid(crypto, encodeBallot(epoch.id, ballot), votes)
}

/** The signers must be in ascending order, which ensures that none of them is counted twice. */
async function hasQuorum(crypto: Crypto, epoch: Epoch, certificate: Certificate): Promise<boolean> {
  const { proposal, votes } = certificate
  return (
    votes.length === epoch.quorum &&
    isSorted(votes.map(({ signer }) => signer)) &&
    areValidatorVotes(crypto, epoch, { ...certificate, proposal: proposal.id }, votes)
  )
}

/** Checks the signatures that a message of this kind must carry. */
async function isAuthentic(
  crypto: Crypto,
  { founding, epoch }: Ledger,
  message: Message,
): Promise<boolean> {
  // Two peers may try to found the agreement at once. The loser's founding proposal does not name
  // our agreement, but it is no forgery, so we let it through. The ledger rejects it.
  if (message.kind === 'proposal') {
    return message.proposal.key === 'founding' || isSignedFor(crypto, founding.id, message.proposal)
  }

  if (message.kind === 'vote') {
    return areValidatorVotes(crypto, epoch, message, [message])
  }

  // The remaining kinds are not signed. The link or the socket authenticates their sender.
  if (message.kind !== 'certificate') {
    return true
  }

  if (message.phase !== 'offer') {
    return hasQuorum(crypto, epoch, message)
  }

  // An offer needs only one valid signature here. The machine checks that its signer leads the
  // round.
  const { proposal, votes } = message
  const bytes = ballotBytes(founding.id, epoch, { ...message, proposal: proposal.id })
  return (
    votes.length === 1 &&
    (await areSignaturesValid(crypto, bytes, votes)) &&
    isSignedFor(crypto, founding.id, proposal)
  )
}

/**
 * Resolves to the message if all of its signatures are valid, or to the reason for dropping the
 * message if it is malformed or cannot be verified. The ledger must not change during the call.
 */
export async function checkMessage(
  crypto: Crypto,
  ledger: Ledger,
  bytes: Uint8Array,
): Promise<Message | 'other-decision' | 'malformed' | 'forged'> {
  const parsed = tryDecode(MESSAGE, bytes)
  if (parsed === undefined) {
    return 'malformed'
  }

  // Votes must be verified against the members of their decision, and the ledger knows those only
  // for the current one. The exception is a new peer that is still catching up (`takesCheckpoint`).
  // It gets certificates that the edge alone has signed, whichever decision they are for.
  const hasVotes =
    parsed.kind === 'vote' || (parsed.kind === 'certificate' && parsed.phase !== 'offer')
  const isForOtherDecision = hasVotes && parsed.number !== ledger.number
  if (isForOtherDecision && !ledger.takesCheckpoint) {
    return 'other-decision'
  }

  const message = await identifyMessage(crypto.hash, parsed)
  if (await isAuthentic(crypto, ledger, message)) {
    return message
  }

  return isForOtherDecision ? 'other-decision' : 'forged'
}

/**
 * Resolves to the proof's last certificate if the proof starts at the trusted proposal and every
 * certificate is valid, and otherwise to undefined.
 */
export async function checkProof(
  crypto: Crypto,
  proof: Uint8Array,
  trustedId: string,
): Promise<Certificate | undefined> {
  const parsed = tryDecode(PROOF, proof)
  if (parsed === undefined) {
    return undefined
  }

  let previousProposal = await identifyProposal(crypto.hash, parsed.anchor)
  if (previousProposal.id !== trustedId) {
    return undefined
  }

  // The id of an agreement is the id of its founding proposal, which all later proposals name.
  const agreement = previousProposal.key === 'founding' ? trustedId : previousProposal.agreement
  let lastCertificate: Certificate | undefined

  // Each certificate must be signed by the members that the previous proposal lists.
  for (const certificate of parsed.certificates) {
    // Only a `members` decision lists members, or the founding proposal at the start of the chain.
    const isFoundingAnchor = previousProposal.key === 'founding' && lastCertificate === undefined
    if (previousProposal.key !== 'members' && !isFoundingAnchor) {
      return undefined
    }

    const next = await identifyCertificate(crypto.hash, certificate)
    const isLaterDecision =
      next.phase === 'commit' &&
      next.proposal.agreement === agreement &&
      next.number > (lastCertificate?.number ?? 0)
    if (!isLaterDecision || !(await hasQuorum(crypto, new Epoch(previousProposal), next))) {
      return undefined
    }

    lastCertificate = next
    previousProposal = next.proposal
  }

  return lastCertificate
}
