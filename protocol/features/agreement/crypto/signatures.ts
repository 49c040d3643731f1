// Signs and verifies the messages with which the members of an agreement vote on a numbered
// sequence of decisions. The state machines receive only messages that have passed these checks.
//
// A round of voting has three phases: its leader signs an `offer` of one proposal, and the voting
// members then sign `prepare` and `commit`. Each signs a *ballot*, which names the decision, round,
// phase, proposal and resulting state. A *certificate* holds the signatures that complete a phase.
// Members can change, so a vote counts only in its *epoch*, the period of one member list.
//
// Decoding derives each `signer` and `proposer` from the public key next to the signature, so a
// valid signature proves those ids.

import { tryDecode } from '../../../core/base/formats/basic-codecs.ts'
import { concat, utf8 } from '../../../core/base/formats/bytes.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'
import { type Hash, SIZES, type SigningKey, type Suite } from '../../../core/crypto/suite.ts'
import { Epoch } from '../epoch.ts'
import type { Ledger } from '../ledger.ts'
import { isSorted } from '../peer-order.ts'
import type { Ballot, Certificate, Message, SignedProposal, VoteSignature } from '../types.ts'
import {
  type Draft,
  decodeProposal,
  encodeBallot,
  encodeDraft,
  KEY_AND_SIGNATURE_BYTES,
  MESSAGE,
  messageWithIds,
} from './wire.ts'

export type Crypto = Pick<Suite, 'hash' | 'signatures'>

/**
 * The vertices of a DAG (protocol/features/dag) are signed as proposals too, and share this
 * label.
 */
const PROPOSAL_CONTEXT = utf8('waypost/1 vertex')
const VOTE_CONTEXT = utf8('waypost/1 vote')
const PASSWORD_TAG_BYTES = 16

/**
 * The `founding` proposal, which creates an agreement, carries this hash in place of an agreement
 * id, so that it cannot be replayed in another room.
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
  signingKey: SigningKey,
  draft: Draft,
): Promise<SignedProposal> {
  const body = encodeDraft(draft)
  const signature = await signingKey.sign(PROPOSAL_CONTEXT, body)

  return decodeProposal(hash, concat([body, signingKey.publicKey, signature]))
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
 * counted under a different list of members. An offer includes the id of the agreement instead.
 */
function ballotBytes(agreement: string, epoch: Epoch, ballot: Ballot): Uint8Array {
  return encodeBallot(ballot.phase === 'offer' ? agreement : epoch.id, ballot)
}

/** Resolves to the public key, followed by the signature of the ballot. */
export async function signBallot(
  signingKey: SigningKey,
  agreement: string,
  epoch: Epoch,
  ballot: Ballot,
): Promise<Uint8Array> {
  const signature = await signingKey.sign(VOTE_CONTEXT, ballotBytes(agreement, epoch, ballot))
  return concat([signingKey.publicKey, signature])
}

async function areSignaturesValid(
  crypto: Crypto,
  bytes: Uint8Array,
  votes: readonly VoteSignature[],
): Promise<boolean> {
  for (const { keyAndSignature } of votes) {
    if (!(await verify(crypto, keyAndSignature, VOTE_CONTEXT, bytes))) {
      return false
    }
  }

  return true
}

async function areValidatorVotes(
  crypto: Crypto,
  epoch: Epoch,
  ballot: Ballot,
  votes: readonly VoteSignature[],
): Promise<boolean> {
  // Only a round's leader may sign an offer, and it sends that inside a certificate.
  if (ballot.phase === 'offer' || !votes.every(({ signer }) => epoch.isValidator(signer))) {
    return false
  }

  return areSignaturesValid(crypto, encodeBallot(epoch.id, ballot), votes)
}

function toBallot({ number, round, phase, state, proposal }: Certificate): Ballot {
  return { number, round, phase, state, proposal: proposal.id }
}

/** The signers must be in ascending order, which ensures that none of them is counted twice. */
export async function hasQuorum(
  crypto: Crypto,
  epoch: Epoch,
  certificate: Certificate,
): Promise<boolean> {
  const { votes } = certificate
  return (
    votes.length === epoch.quorum &&
    isSorted(votes.map(({ signer }) => signer)) &&
    areValidatorVotes(crypto, epoch, toBallot(certificate), votes)
  )
}

/** Any one valid signature will do here. The machine checks that its signer leads the round. */
async function isSignedOffer(
  crypto: Crypto,
  { founding, epoch }: Ledger,
  offer: Certificate,
): Promise<boolean> {
  const bytes = ballotBytes(founding.id, epoch, toBallot(offer))
  return (
    offer.votes.length === 1 &&
    (await areSignaturesValid(crypto, bytes, offer.votes)) &&
    isSignedFor(crypto, founding.id, offer.proposal)
  )
}

/** Resolves to true if each decision has the votes of the members that were listed before it. */
async function areCertified(
  crypto: Crypto,
  firstEpoch: Epoch,
  decisions: readonly Certificate[],
): Promise<boolean> {
  let epoch = firstEpoch

  for (const certificate of decisions) {
    if (!(await hasQuorum(crypto, epoch, certificate))) {
      return false
    }

    if (certificate.proposal.key === 'members') {
      epoch = new Epoch(certificate.proposal)
    }
  }

  return true
}

/** Checks the signatures that a message of this kind must carry. */
async function isAuthentic(
  crypto: Crypto,
  ledger: Ledger,
  epoch: Epoch,
  message: Message,
): Promise<boolean> {
  switch (message.kind) {
    case 'proposal': {
      // Two peers may try to found the agreement at once. The loser's founding proposal does not
      // name our agreement, but it is no forgery, so we let it through. The ledger rejects it.
      const isFounding = message.proposal.key === 'founding'
      return isFounding || isSignedFor(crypto, ledger.founding.id, message.proposal)
    }

    case 'vote': {
      const { signer, keyAndSignature, ...ballot } = message
      return areValidatorVotes(crypto, epoch, ballot, [{ signer, keyAndSignature }])
    }

    case 'certificate':
      return message.phase === 'offer'
        ? isSignedOffer(crypto, ledger, message)
        : hasQuorum(crypto, epoch, message)

    case 'snapshot':
      return areCertified(crypto, epoch, message.decisions)

    // The remaining kinds are not signed. The link or the socket authenticates their sender.
    default:
      return true
  }
}

/**
 * Resolves to the message if all of its signatures are valid, or to the reason for dropping the
 * message if it is malformed or cannot be verified. The ledger must not change during the call.
 * `findPageEpoch` is `Snapshots.findEpoch` for the message's sender.
 */
export async function checkMessage(
  crypto: Crypto,
  ledger: Ledger,
  bytes: Uint8Array,
  findPageEpoch: (number: number) => Epoch | undefined,
): Promise<Message | 'other-decision' | 'malformed' | 'forged'> {
  const parsed = tryDecode(MESSAGE, bytes)
  if (parsed === undefined) {
    return 'malformed'
  }

  // The ledger knows the members only for the current decision, so we cannot verify votes on any
  // other. Likewise, a page of a snapshot must continue from members that we know.
  const hasVotes =
    parsed.kind === 'vote' || (parsed.kind === 'certificate' && parsed.phase !== 'offer')
  const epoch = parsed.kind === 'snapshot' ? findPageEpoch(parsed.number) : ledger.epoch
  if (epoch === undefined || (hasVotes && parsed.number !== ledger.nextNumber)) {
    return 'other-decision'
  }

  const message = await messageWithIds(crypto.hash, parsed)
  return (await isAuthentic(crypto, ledger, epoch, message)) ? message : 'forged'
}
