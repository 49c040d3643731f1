// Stores the log of one agreement, which is a numbered sequence of decisions that its members make
// by voting. agreement-log.ts passes in the peers' frames. This class verifies them, runs them
// through the state machine in protocol/agreement/log/machine.ts, stores the results, and signs
// with the edge's key. The platform holds back outgoing messages until earlier writes are on disk,
// so any decision that a client receives has been stored.
//
// A *proposal* is a signed request to set a key to a value, and is *open* while it awaits a
// decision. A *certificate* holds the votes that decided a proposal. The *ledger* is the state that
// the decisions have produced. The *founding* proposal comes first, and names the edge and the
// first members.
//
// An agreement belongs to a room, whose peers found it, or to a whole network. The edge founds a
// network's agreement itself, and proposes its members.

import { costOfFounding, costOfMessage } from '../../protocol/agreement/cost.ts'
import {
  checkMessage,
  isSignedFor,
  roomHash,
  signBallot,
  signProposal,
} from '../../protocol/agreement/crypto/signatures.ts'
import {
  decodeMessage,
  encodeBatch,
  encodeMessage,
  ignoreMalformed,
  sortPeers,
} from '../../protocol/agreement/crypto/wire.ts'
import {
  Epoch,
  Ledger,
  type LedgerEntries,
  type LedgerEntry,
} from '../../protocol/agreement/ledger.ts'
import {
  type LogEffect,
  LogMachine,
  type OfferRecord,
} from '../../protocol/agreement/log/machine.ts'
import type { Caller } from '../../protocol/agreement/settings.ts'
import type {
  Ballot,
  Certificate,
  Message,
  SignedProposal,
  Vote,
} from '../../protocol/agreement/types.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { SIZES, type SigningKey } from '../../protocol/core/crypto/suite.ts'
import type { Budget, Payer } from '../../protocol/core/edge/budget/budget.ts'
import { identityFromSeed } from '../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { suite } from '../core/native-suite.ts'
import { CheckpointIndex } from './checkpoint-index.ts'

/** The edge adds decisions to a `sync` response until the response reaches this size. */
const SYNC_RESPONSE_BYTES = 512 * KIB

export interface LogOwner {
  readonly kv: SyncKvStorage
  /** The object's name, made of the network and the room. */
  readonly name: string
  readonly bytesMax: number
  readonly budget: Budget
  broadcast(frame: Uint8Array): void
  onDecision(proposal: SignedProposal): void
}

/** The number of the decision in progress, and the total size of all earlier decisions. */
interface Head {
  readonly number: number
  readonly bytes: number
}

/** What became of a peer's frame. */
export type FrameOutcome =
  | { readonly kind: 'handled' }
  /** The frame was a `sync` request, and `frame` is the response. */
  | { readonly kind: 'reply'; readonly frame: Uint8Array }
  /** The frame was malformed or forged. */
  | { readonly kind: 'invalid' }

export class StoredLog {
  /** The id of the edge's key for this agreement. */
  readonly edge: PeerId
  readonly #owner: LogOwner
  readonly #key: SigningKey
  readonly #checkpointIndex: CheckpointIndex
  #machine: LogMachine | undefined

  static exists(kv: SyncKvStorage): boolean {
    return kv.get('seed') !== undefined
  }

  static async open(owner: LogOwner): Promise<StoredLog> {
    const stored = owner.kv.get<Uint8Array>('seed')
    const seed = stored ?? crypto.getRandomValues(new Uint8Array(SIZES.signatureSeed))

    if (stored === undefined) {
      owner.kv.put('seed', seed)
    }

    const { id, key } = await identityFromSeed(suite, seed)
    const log = new StoredLog(owner, peerIdText(id), key)
    await log.#load()

    return log
  }

  private constructor(owner: LogOwner, edge: PeerId, key: SigningKey) {
    this.#owner = owner
    this.edge = edge
    this.#key = key
    this.#checkpointIndex = new CheckpointIndex(owner.kv)
  }

  /** Undefined until the agreement is founded. */
  get ledger(): Ledger | undefined {
    return this.#machine?.ledger
  }

  get #foundedMachine(): LogMachine {
    if (this.#machine === undefined) {
      throw new TypeError('the agreement has not been founded yet')
    }

    return this.#machine
  }

  // ---- founding, and the members of a network ---------------------------------------------------

  /**
   * Founds the agreement with the first founding proposal that any peer sends. Resolves to false
   * unless the bytes are a valid founding proposal signed by that peer.
   */
  async tryFound(peer: string, bytes: Uint8Array, payer?: Payer): Promise<boolean> {
    const message = await decodeMessage(suite.hash, bytes).catch(ignoreMalformed)
    if (message?.kind !== 'proposal') {
      return false
    }

    const { proposal } = message
    // The value of a founding proposal begins with the id of the edge that it is meant for.
    const isFoundingByPeer = proposal.key === 'founding' && proposal.proposer === peer
    const isForThisEdge = isFoundingByPeer && (proposal.value as string[])[0] === this.edge
    if (!isForThisEdge) {
      return false
    }

    const room = await roomHash(suite.hash, this.#owner.name)
    if (!(await isSignedFor(suite, room, proposal))) {
      return false
    }

    await this.#owner.budget.pay(payer, costOfFounding(bytes.length))
    this.#owner.kv.put('founding', proposal)
    await this.#load()

    return true
  }

  /**
   * Founds a network's agreement. The edge is the only member until the edge itself proposes the
   * first member list.
   */
  async foundNetwork(): Promise<void> {
    const agreement = await roomHash(suite.hash, this.#owner.name)
    const draft = {
      agreement,
      timeMs: Date.now(),
      seen: 0,
      key: 'founding',
      // The first id names the edge, and the rest are the members.
      value: [this.edge, this.edge],
    }

    this.#owner.kv.put('founding', await signProposal(suite.hash, this.#key, draft))
    await this.#load()
  }

  /** Proposes a member list for the network's agreement, unless that list is already open. */
  async proposeMembers(
    members: readonly string[],
    connected: readonly Omit<Caller, 'pass'>[],
  ): Promise<void> {
    const { founding, number, open } = this.#foundedMachine.ledger
    const value = sortPeers(members)

    const isSameList = (proposal: SignedProposal) =>
      proposal.key === 'members' && String(proposal.value) === String(value)
    if ([...open.values()].some(isSameList)) {
      return
    }

    // Each member votes from one device. Current members keep theirs, and a new member gets the one
    // that is connected now.
    const connections = new Map(connected.map(({ peer, connectionId }) => [peer, connectionId]))
    const devices = value.map(
      (peer) => (this.ledger?.votingDevice(peer) ?? connections.get(peer)) as string,
    )
    const draft = {
      agreement: founding.id,
      timeMs: Date.now(),
      seen: number - 1, // The newest finished decision.
      key: 'members',
      value,
    }

    const proposal = await signProposal(suite.hash, this.#key, { ...draft, devices })

    // There are no members yet who could vote on the first list, so the edge decides it alone.
    const hasVoters = number > 1
    const message: Message = hasVoters
      ? { kind: 'proposal', proposal }
      : await this.#certify(number, proposal)
    await this.#dispatch(this.edge, message)
  }

  /**
   * Certifies a decision with the edge's signature alone. Such a certificate is valid only in a
   * network's agreement, where the edge is the sole founding member.
   */
  async #certify(number: number, proposal: SignedProposal): Promise<Certificate> {
    const ballot = { phase: 'commit', number, round: 0, proposal: proposal.id } as const
    const vote = await this.#signVote(ballot, new Epoch(this.#foundedMachine.ledger.founding))
    return { ...vote, kind: 'certificate', proposal, votes: [vote] }
  }

  // ---- messages from peers ----------------------------------------------------------------------

  /** Handles a peer's frame, once the agreement is founded. Calls must not overlap. */
  async receive(from: string, bytes: Uint8Array, payer?: Payer): Promise<FrameOutcome> {
    const message = await checkMessage(suite, this.#foundedMachine.ledger, bytes)
    if (message === 'malformed' || message === 'forged') {
      return { kind: 'invalid' }
    }

    // The message is about another decision than the current one. That is no fault, because an
    // honest member's vote may arrive late.
    if (message === 'other-decision') {
      return { kind: 'handled' }
    }

    // A `sync` asks for the decisions from a given number on.
    if (message.kind === 'sync') {
      const wantsCheckpoint = message.takesCheckpoint && this.ledger?.isNetworkWide
      const messages = wantsCheckpoint
        ? await this.#checkpointFrom(message.number)
        : this.#messagesSince(message.number)

      return { kind: 'reply', frame: encodeBatch(messages) }
    }

    // Only its proposer may submit a proposal.
    if (message.kind === 'proposal' && message.proposal.proposer !== from) {
      return { kind: 'handled' }
    }

    const { budget } = this.#owner
    const cost = costOfMessage(message, bytes.length, this.#foundedMachine.ledger.epoch)
    if (cost !== undefined) {
      await budget.pay(payer, cost)
    }

    // A duplicate, or a proposal that the rules forbid, stores nothing and so costs nothing.
    const effects = await this.#dispatch(from, message)
    const wasStored = effects.some(
      ({ kind }) => kind === 'storeProposal' || kind === 'storeOffer' || kind === 'storeDecision',
    )
    if (cost !== undefined && !wasStored) {
      budget.refund(payer, cost)
    }

    return { kind: 'handled' }
  }

  /**
   * Returns the response to a `sync`: the decisions from `first` on, and if they all fit, the
   * messages of the decision in progress.
   */
  #messagesSince(first: number): readonly Uint8Array[] {
    const { ledger, messagesInProgress } = this.#foundedMachine
    const messages: Uint8Array[] = []
    let number = Math.max(1, first)
    let bytes = 0

    while (number < ledger.number && bytes < SYNC_RESPONSE_BYTES) {
      const decision = this.#owner.kv.get<Uint8Array>(`decision/${number}`) as Uint8Array
      messages.push(decision)
      bytes += decision.length
      number++
    }

    const rest = number === ledger.number ? messagesInProgress : []
    return [...messages, ...rest.map(encodeMessage), this.#encodeHead()]
  }

  /**
   * Resolves to one page of the *checkpoint*, a shortened log with only the newest decision for
   * each key. If there are more pages, the trailing `head` message prompts the peer to ask for the
   * next.
   */
  async #checkpointFrom(first: number): Promise<readonly Uint8Array[]> {
    const { kv } = this.#owner
    // The checkpoint ends with the decision that set the current member list. A peer can verify all
    // later decisions against that list, so those are sent with their original certificates.
    const last = kv.get<LedgerEntry>('entry/members')?.number ?? 0
    if (first > last) {
      return this.#messagesSince(first)
    }

    const certify = async (number: number) => {
      const stored = kv.get(`decision/${number}`) as Uint8Array
      const { proposal } = (await decodeMessage(suite.hash, stored)) as Certificate
      return encodeMessage(await this.#certify(number, proposal)).slice()
    }

    const { messages, isComplete } = await this.#checkpointIndex.readPage(first, last, certify)
    const ending = isComplete ? this.#messagesSince(last + 1) : [this.#encodeHead()]
    return [...messages, ...ending]
  }

  /** Tells a peer the number of the decision in progress, and whether the log is full. */
  #encodeHead(): Uint8Array {
    const { number, bytes } = this.#head
    return encodeMessage({ kind: 'head', number, isFull: bytes >= this.#owner.bytesMax })
  }

  // ---- the machine and its storage --------------------------------------------------------------

  /** Restores the machine from storage, unless the agreement has not been founded yet. */
  async #load(): Promise<void> {
    const { kv } = this.#owner
    const founding = kv.get<SignedProposal>('founding')
    if (founding === undefined) {
      return
    }

    // An *epoch* is a member list, together with the proposal that set it.
    const epoch = new Epoch(kv.get<SignedProposal>('epoch') ?? founding)
    const open = [...kv.list<SignedProposal>({ prefix: 'open/' })]
      .map(([, proposal]) => proposal)
      .sort((a, b) => a.timeMs - b.timeMs)
    const entries = this.#createEntryStore()
    const ledger = new Ledger(founding, { entries, number: this.#head.number, epoch, open })

    const offerRecord = kv.get<OfferRecord>('offer')
    this.#machine = new LogMachine(ledger, offerRecord)

    // Votes are not stored, so we have lost them if the object has hibernated with its sockets
    // open. A `head` message makes the members send them again.
    if (open.length > 0) {
      this.#owner.broadcast(encodeBatch([this.#encodeHead()]))
    }

    // Before the restart, the edge may have *offered* a proposal for the members to vote on. The
    // offer is stored without its signature, so we sign its ballot again and repeat it.
    if (offerRecord?.ballot.number === ledger.number) {
      await this.#dispatch(this.edge, await this.#signVote(offerRecord.ballot))
    }
  }

  /** The ledger keeps its entries, the newest decision for each key, in our storage. */
  #createEntryStore(): LedgerEntries {
    const { kv } = this.#owner
    const get = (key: string) => kv.get<LedgerEntry>(`entry/${key}`)

    const set = (key: string, entry: LedgerEntry) => {
      if (this.ledger?.isNetworkWide) {
        const replacedNumber = get(key)?.number ?? 0
        this.#checkpointIndex.replace(replacedNumber, entry.number)
      }

      kv.put(`entry/${key}`, entry)
    }

    return { get, set }
  }

  async #dispatch(from: string, message: Message): Promise<readonly LogEffect[]> {
    if (this.#isFull) {
      return []
    }

    const effects = this.#foundedMachine.receive({ kind: 'message', from, message })
    for (const effect of effects) {
      // A vote is always the last effect, so this `await` never splits one input's writes across
      // transactions.
      if (effect.kind === 'vote') {
        await this.#dispatch(this.edge, await this.#signVote(effect.ballot))
      } else {
        this.#perform(effect)
      }
    }

    return effects
  }

  #perform(effect: Exclude<LogEffect, { kind: 'vote' }>): void {
    const { kv } = this.#owner
    switch (effect.kind) {
      case 'broadcast':
        return this.#owner.broadcast(encodeBatch([encodeMessage(effect.message)]))
      case 'storeProposal':
        return kv.put(`open/${effect.proposal.id}`, effect.proposal)
      case 'deleteProposal':
        kv.delete(`open/${effect.proposal.id}`)
        return
      case 'storeOffer':
        return kv.put('offer', effect.record)
      case 'storeDecision':
        return this.#storeDecision(effect.certificate)
    }
  }

  #storeDecision(certificate: Certificate): void {
    const { kv } = this.#owner
    const { number, proposal } = certificate
    const bytes = encodeMessage(certificate).slice()
    kv.put(`decision/${number}`, bytes)
    kv.put('head', { number: number + 1, bytes: this.#head.bytes + bytes.length })

    if (proposal.key === 'members') {
      kv.put('epoch', proposal)
    }

    if (this.#isFull) {
      this.#owner.broadcast(encodeBatch([this.#encodeHead()]))
    }

    this.#owner.onDecision(proposal)
  }

  /** A *ballot* is what a vote signs, and `epoch` is the member list under which it counts. */
  async #signVote(ballot: Ballot, epoch = this.#foundedMachine.ledger.epoch): Promise<Vote> {
    const { founding } = this.#foundedMachine.ledger
    return {
      kind: 'vote',
      ...ballot,
      signer: this.edge,
      signature: await signBallot(this.#key, founding.id, epoch, ballot),
    }
  }

  get #head(): Head {
    return this.#owner.kv.get<Head>('head') ?? { number: 1, bytes: 0 }
  }

  get #isFull(): boolean {
    return this.#head.bytes >= this.#owner.bytesMax
  }
}
