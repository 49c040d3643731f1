// Checks a history against docs/guarantees.md, and against what the guides promise for documents,
// agreements and the DHT.
//
// Each rule is a generator that yields a description of each violation. The rules use only what an
// application could observe, plus the times of the faults. They accept a lost message only for a
// reason that the contract allows: the receiver closed or crashed, or it was notified of the loss.

import { DEFAULT_TIMEOUT_MS, RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import {
  type ClientName,
  type Key,
  numberOf,
  type Recorded,
  senderOf,
  type Violation,
} from './events.ts'
import { type Call, Timeline } from './timeline.ts'

type Rule = (timeline: Timeline) => Iterable<string>

/**
 * Tolerance, on a busy machine, for late timers and for the delay between an acknowledgement and
 * the listener call.
 */
const SLACK_MS = 5_000
/**
 * How long clients may need after a fault to notice dead sockets, wait out their backoff and
 * reconnect.
 */
const RECOVERY_MS = 45_000

const ROOM_MESSAGES: readonly Call['kind'][] = ['unicast', 'broadcast', 'request']

const hasReached = ({ deliveries }: Call, client: ClientName) =>
  deliveries.some((each) => each.client === client)

// ---- 1. Success means delivery

function* lostMessage(timeline: Timeline) {
  for (const call of timeline.successes('unicast', 'request', 'stream', 'file')) {
    if (!hasReached(call, call.to!) && timeline.endMsOf(call.to!) > call.outcome.atMs + SLACK_MS) {
      yield timeline.describe(call)
    }
  }
}

/** Mail must reach every device of its recipient, regardless of crashes. */
function* lostMail(timeline: Timeline) {
  const clients = [...timeline.clients.values()]
  for (const call of timeline.successes('mail')) {
    const recipients = clients.filter(({ identity }) => identity === call.to)

    for (const [device, tabs] of Map.groupBy(recipients, ({ device }) => device)) {
      if (!tabs.some(({ client }) => hasReached(call, client))) {
        yield `${timeline.describe(call)} by ${call.outcome.via} never reached the device ${device}`
      }
    }
  }
}

/**
 * The sender's other devices must get a copy of mail to a user, unless the sender ended before it
 * could store that copy.
 */
function* lostCopy(timeline: Timeline) {
  const deviceOf = (client: ClientName) => timeline.clients.get(client)?.device
  const copies = new Set(
    timeline.all('copy').map(({ client, key, to }) => `${deviceOf(client)} ${key} ${to}`),
  )

  for (const call of timeline.successes('mail')) {
    if (!call.isToUser || timeline.endMsOf(call.client) < call.outcome.atMs + SLACK_MS) {
      continue
    }

    const sender = timeline.clients.get(call.client)!
    const own = [...timeline.clients.values()].filter(
      ({ identity }) => identity === sender.identity,
    )
    for (const device of new Set(own.map(({ device }) => device))) {
      if (device !== sender.device && !copies.has(`${device} ${call.key} ${call.to}`)) {
        yield `the copy of ${timeline.describe(call)} never reached the device ${device}`
      }
    }
  }
}

const receiptsByMessage = (timeline: Timeline) =>
  Map.groupBy(timeline.all('receipt'), ({ client, id }) => `${client} ${id}`)

/** A sender that is still running must learn that its mail was handled. */
function* lostReceipt(timeline: Timeline) {
  const receipts = receiptsByMessage(timeline)
  for (const call of timeline.successes('mail')) {
    if (call.outcome.id === undefined || timeline.endOf(call.client) !== undefined) {
      continue
    }

    if (
      !receipts.get(`${call.client} ${call.outcome.id}`)?.some(({ state }) => state === 'handled')
    ) {
      yield `${timeline.describe(call)} got no 'handled' receipt`
    }
  }
}

function* receiptOrder(timeline: Timeline) {
  for (const [message, receipts] of receiptsByMessage(timeline)) {
    const states = receipts.map(({ state }) => state).join()
    const isInOrder = /^(delivered(,handled)?|failed|expired)$/.test(states)
    const isContinued = states === 'handled' && wasDeliveredBeforeStart(timeline, receipts[0]!)

    if (!isInOrder && !isContinued) {
      yield `${message} got the receipts ${states}`
    }
  }
}

/**
 * True if another tab of the device got the message's `delivered` receipt before this one started.
 * A receipt is stored only until a listener has had it, so this tab does not get it again.
 */
function wasDeliveredBeforeStart(timeline: Timeline, { client, id }: Recorded<'receipt'>): boolean {
  const start = timeline.clients.get(client)!

  return timeline.all('receipt').some((earlier) => {
    const isDelivery = earlier.id === id && earlier.state === 'delivered'
    const isOnDevice = timeline.clients.get(earlier.client)?.device === start.device
    return isDelivery && isOnDevice && earlier.atMs < start.atMs
  })
}

function* corruptMessage(timeline: Timeline) {
  for (const delivery of timeline.all('received')) {
    const { client, key, kind, isIntact } = delivery
    const call = timeline.calls.get(key)
    const recipient = kind === 'mail' ? timeline.clients.get(client)?.identity : client

    // A pending file is offered again to the page that replaces its receiver
    // (docs/guides/streams.md).
    const isSuccessor = (to: ClientName) =>
      kind === 'file' &&
      timeline.endMsOf(to) < delivery.atMs &&
      timeline.clients.get(to)?.identity !== undefined &&
      timeline.clients.get(to)?.identity === timeline.clients.get(client)?.identity

    // The record of the call may have been lost when the sender's page crashed.
    if (!isIntact || (call?.kind ?? kind) !== kind) {
      yield `${client} received a damaged ${kind} ${key}`
    } else if (call?.to !== undefined && call.to !== recipient && !isSuccessor(call.to)) {
      yield `${client} received ${timeline.describe(call)}`
    }
  }

  for (const call of timeline.successes('request')) {
    if (call.outcome.reply !== call.key) {
      yield `${timeline.describe(call)} got the reply to ${call.outcome.reply}`
    }
  }
}

/**
 * Mail may be delivered again only if the client closed or crashed before it could record that the
 * listener had returned.
 */
function* duplicateMessage(timeline: Timeline) {
  const deviceOf = ({ client }: Recorded<'received'>) => timeline.clients.get(client)?.device
  for (const call of timeline.calls.values()) {
    for (const [index, later] of call.deliveries.entries()) {
      const isRepeatOf = (first: Recorded<'received'>) => {
        const endMs = timeline.endMsOf(first.client)
        if (call.kind !== 'mail' || deviceOf(first) !== deviceOf(later)) {
          return first.client === later.client
        }

        const isAfterRestart = endMs < timeline.clients.get(later.client)!.atMs
        return (
          first.client === later.client ||
          (isAfterRestart && timeline.runningMs(first.client, first.atMs, endMs) > 2 * SLACK_MS)
        )
      }

      const first = call.deliveries.slice(0, index).find(isRepeatOf)
      if (first !== undefined) {
        yield `${timeline.describe(call)} reached ${first.client} at ${timeline.time(first)}, and ${later.client} at ${timeline.time(later)}`
      }
    }
  }
}

// ---- 2. A message to the room reaches everyone, or they know

function* broadcastInVacuum(timeline: Timeline) {
  const states = timeline.all('state').filter(({ of }) => of === 'room')
  for (const call of timeline.successes('broadcast')) {
    const own = states.filter(({ client }) => client === call.client)
    const last = own.findLast(({ atMs }) => atMs <= call.outcome.atMs)
    const wasCutOff = last?.state === 'offline' && last.atMs < call.atMs
    const hasEnded = (id: string) =>
      timeline.endMsOf(timeline.nameOf(id) ?? '') < call.outcome.atMs + SLACK_MS
    if (wasCutOff && call.deliveries.length === 0 && !call.members!.some(hasEnded)) {
      yield `${timeline.describe(call)} reached nobody, while the room was offline`
    }
  }
}

/**
 * Returns the time at which `receiver` got the sender's next message of one of these kinds. If the
 * message of `call` was lost, the receiver must have been notified by that time.
 */
function gapEndMs(
  timeline: Timeline,
  call: Call,
  receiver: ClientName,
  kinds: readonly Call['kind'][],
): number {
  const next = timeline
    .deliveriesBetween(call.client, receiver)
    .find(({ kind, key }) => kinds.includes(kind) && numberOf(key) > numberOf(call.key))
  return next?.atMs ?? Infinity
}

/**
 * For each broadcast, a member must receive the message, get a `missed` event, or see the sender
 * leave.
 */
function* lostBroadcast(timeline: Timeline) {
  for (const call of timeline.successes('broadcast')) {
    for (const member of call.members!.flatMap((id) => timeline.nameOf(id) ?? [])) {
      if (hasReached(call, member)) {
        continue
      }

      const untilMs = gapEndMs(timeline, call, member, ['broadcast']) + SLACK_MS
      if (timeline.endOf(member) !== undefined && timeline.endMsOf(member) < untilMs) {
        continue
      }

      const sightings = timeline.sightings(member, call.client)
      const before = sightings.findLast(
        ({ atMs, event }) => atMs <= call.atMs && event !== 'missed',
      )
      const wasNotified = sightings.some(
        ({ event, atMs }) =>
          (event === 'missed' || event === 'leave') && atMs >= call.atMs && atMs <= untilMs,
      )

      // A `missed` event without a peer means that a part of the room's log was lost.
      const wasNotifiedOfGap = timeline
        .all('missed-log')
        .some(({ client, atMs }) => client === member && atMs >= call.atMs && atMs <= untilMs)
      if (!wasNotified && !wasNotifiedOfGap && before?.event !== 'leave') {
        yield `${timeline.describe(call)} never reached ${member}`
      }
    }
  }
}

// ---- 3. Order

/**
 * The contract promises no order for topics. Mail must stay in order even across restarts of a
 * device.
 */
function* reorderedMessage(timeline: Timeline) {
  const isLater = (key: Key, other: Key, isMail: boolean) => {
    if (senderOf(key) === senderOf(other)) {
      return numberOf(key) > numberOf(other)
    }

    const [run, otherRun] = [key, other].map((each) => timeline.clients.get(senderOf(each))!)
    return (
      isMail && run!.device === otherRun!.device && run!.atMs > timeline.endMsOf(otherRun!.client)
    )
  }

  const received = new Map<string, Key[]>()
  for (const delivery of timeline.all('received')) {
    const { client, key, kind } = delivery
    if (!ROOM_MESSAGES.includes(kind) && kind !== 'mail') {
      continue
    }

    const lane = `${client} ${kind === 'mail'}`
    const earlier = received.get(lane) ?? []
    const previous = earlier.findLast((other) => isLater(other, key, kind === 'mail'))
    if (previous !== undefined) {
      yield `${client} received ${kind} ${key} after ${previous}, at ${timeline.time(delivery)}`
    } else {
      earlier.push(key)
    }

    received.set(lane, earlier)
  }
}

// ---- 4. Every promise settles

/**
 * Streams, files and agreements are exempt, because they may take longer while they make progress.
 * convergence.ts detects calls that never settle.
 */
function* slowCall(timeline: Timeline) {
  for (const call of timeline.calls.values()) {
    if (call.outcome === undefined || /stream|file|agreement/.test(call.kind)) {
      continue
    }

    if (
      timeline.runningMs(call.client, call.atMs, call.outcome.atMs) >
      DEFAULT_TIMEOUT_MS + SLACK_MS
    ) {
      yield timeline.describe(call)
    }
  }
}

function* foreignError(timeline: Timeline) {
  for (const { key, code, message } of timeline.all('rejected')) {
    if (code === undefined) {
      yield `${timeline.describe(timeline.calls.get(key)!)}: ${message}`
    }
  }
}

// ---- 5. A reconnect is not a leave

/**
 * `missed` events are not checked, because they may arrive after the `leave`, as a peer's last
 * messages may.
 */
function* peerEventOrder(timeline: Timeline) {
  /**
   * For each client and each peer in its room, the latest presence version that the client has
   * seen.
   */
  const present = new Map<string, number>()
  for (const sighting of timeline.all('peer')) {
    const { client, connectionId, event, version = -1 } = sighting
    if (event === 'missed') {
      continue
    }

    const pair = `${client} ${connectionId}`
    const text = `${client} got ${event} for ${timeline.nameOf(connectionId)} at ${timeline.time(sighting)}`
    const isArrival = event === 'present' || event === 'join'
    if (isArrival === present.has(pair)) {
      yield `${text}, which ${isArrival ? 'was already' : 'was not'} in the room`
    } else if (event === 'update' && version < present.get(pair)!) {
      yield `${text}, with an older presence`
    }

    if (event === 'leave') {
      present.delete(pair)
    } else if (isArrival || present.has(pair)) {
      present.set(pair, version)
    }
  }
}

/**
 * A peer that has not closed may be removed only a full grace period after a fault of its own. The
 * edge decides that, so the observer's faults are no excuse, and a direct link keeps nobody.
 */
function* earlyLeave(timeline: Timeline) {
  for (const leave of timeline.all('peer')) {
    const peer = timeline.nameOf(leave.connectionId)
    if (
      leave.event !== 'leave' ||
      peer === undefined ||
      timeline.endMsOf(leave.client) <= leave.atMs
    ) {
      continue
    }

    if (timeline.endMsOf(peer) <= leave.atMs + SLACK_MS) {
      continue
    }

    const text = `${leave.client} saw ${peer} leave at ${timeline.time(leave)}`
    const graceStartMs = leave.atMs - RECONNECT_GRACE_MS + 1_000

    // Peers at different edges cannot reach each other.
    if (timeline.wereAtDifferentEdges(peer, leave.client, graceStartMs, graceStartMs + SLACK_MS)) {
      continue
    }

    // An observer that was cut off learns of a leave only when it is back.
    const ownFaults = timeline.faultsOf(leave.client, leave.atMs - RECOVERY_MS, leave.atMs)
    const unawareSinceMs = Math.min(leave.atMs, ...ownFaults.map(({ atMs }) => atMs))
    const earliestMs = unawareSinceMs - RECONNECT_GRACE_MS - RECOVERY_MS
    if (timeline.faultsOf(peer, earliestMs, graceStartMs).length === 0) {
      yield `${text}, although ${peer} had no fault a grace period earlier`
    }
  }
}

/**
 * Between two healthy clients, `close()` must cause a leave event immediately, and a crash must
 * cause one after the grace period.
 */
function* lateLeave(timeline: Timeline) {
  for (const leave of timeline.all('peer')) {
    const end = timeline.endOf(timeline.nameOf(leave.connectionId) ?? '')
    if (leave.event !== 'leave' || end === undefined) {
      continue
    }

    const faults = [end.client, leave.client].flatMap((each) =>
      timeline.faultsOf(each, end.atMs - RECOVERY_MS, leave.atMs),
    )

    // `close()` waits up to two seconds for its last messages. The edge may notice the end of a
    // grace period only at the next sweep.
    const allowedMs = 2 * SLACK_MS + (end.how === 'killed' ? RECONNECT_GRACE_MS + 10_000 : 0)
    if (
      faults.every(({ kind }) => kind === 'crash') &&
      timeline.runningMs(leave.client, end.atMs, leave.atMs) > allowedMs
    ) {
      yield `${end.client} was ${end.how} at ${timeline.time(end)}, and left ${leave.client} at ${timeline.time(leave)}`
    }
  }
}

// ---- 6. The client never gives up on a temporary failure, and 8. clocks may be wrong

function* gaveUp(timeline: Timeline) {
  for (const event of timeline.all('state')) {
    if (event.state === 'closed' && event.atMs < timeline.endMsOf(event.client)) {
      yield `the ${event.of} of ${event.client} closed at ${timeline.time(event)}: ${event.error}`
    }
  }
}

/**
 * After the clients have converged and before the next fault, a call may fail only if the caller
 * aborted it, or if the error blames a wrong clock.
 */
function* failureWithoutFault(timeline: Timeline) {
  for (const rejection of timeline.all('rejected')) {
    const call = timeline.calls.get(rejection.key)!
    const calm = timeline.all('converged').findLast(({ atMs }) => atMs <= call.atMs)
    if (calm === undefined || rejection.code === 'aborted' || /\bclock\b/.test(rejection.message)) {
      continue
    }

    const disturbances = [...timeline.faults, ...timeline.all('ended')]
    if (!disturbances.some(({ atMs }) => atMs >= calm.atMs && atMs <= rejection.atMs)) {
      yield `${timeline.describe(call)}: ${rejection.message}`
    }
  }
}

// ---- 7. Topics never lose messages silently

/** The contract does not cover messages whose publisher and subscriber use different edges. */
function* lostTopicMessage(timeline: Timeline) {
  const subscriptions = timeline.successes('open-topic')
  for (const call of timeline.successes('topic')) {
    for (const { client, outcome: opened } of subscriptions) {
      if (client === call.client || opened.atMs >= call.atMs || hasReached(call, client)) {
        continue
      }

      if (timeline.wereAtDifferentEdges(call.client, client, call.atMs, call.outcome.atMs)) {
        continue
      }

      // A subscriber tries to repair a gap before it reports it.
      const untilMs = gapEndMs(timeline, call, client, ['topic']) + RECOVERY_MS
      if (timeline.endOf(client) !== undefined && timeline.endMsOf(client) < untilMs) {
        continue
      }

      const notices = timeline.all('topic-missed').filter((notice) => notice.client === client)
      if (!notices.some(({ atMs }) => atMs >= call.atMs && atMs <= untilMs)) {
        yield `${timeline.describe(call)} never reached ${client}`
      }
    }
  }
}

// ---- Documents, agreements and the DHT

/**
 * An edit that was `saved` must survive: on its device after a crash, at the edge when no member is
 * online, and eventually for everyone.
 */
function* lostEdit(timeline: Timeline) {
  const deviceOf = (client: ClientName) => timeline.clients.get(client)?.device
  for (const content of timeline.all('content')) {
    const { client, source, edits } = content
    const counts = timeline.all('saved').filter((saved) => {
      if (source === 'edge') {
        return saved.level === 'edge' && saved.atMs < content.atMs
      }

      if (saved.level === 'memory') {
        return false
      }

      const isEarlierRun =
        deviceOf(saved.client) === deviceOf(client) &&
        saved.atMs < timeline.clients.get(client)!.atMs
      return source === 'end' || isEarlierRun
    })

    const present = new Set<string>(edits)
    if (present.size < edits.length) {
      yield `${client} has an edit twice`
    }

    for (const [author, count] of new Map(counts.map((saved) => [saved.client, saved.edits]))) {
      for (let number = 1; number <= count; number++) {
        if (!present.has(`${author}:${number}`)) {
          yield `${client} lacks the edit ${author}:${number} at ${timeline.time(content)} (source: ${source})`
        }
      }
    }
  }
}

/** Every confirmed post is in the feed, and each post is there once, in its sender's order. */
function* wrongFeed(timeline: Timeline) {
  for (const { client, count, keys } of timeline.all('posts')) {
    for (const call of timeline.successes('post').filter(({ key }) => !keys.includes(key))) {
      yield `${client} lacks ${timeline.describe(call)}`
    }

    // A client hides a repeated post, but that would still take a position.
    if (new Set(keys).size !== count) {
      yield `${client} has ${new Set(keys).size} different posts in ${count} positions`
    }

    for (const [sender, own] of Map.groupBy(keys, senderOf)) {
      if (own.some((key, index) => index > 0 && numberOf(key) < numberOf(own[index - 1]!))) {
        yield `${client} has the posts of ${sender} in the order ${own.join(', ')}`
      }
    }
  }
}

function* conflictingDecision(timeline: Timeline) {
  const votes = timeline
    .successes('vote')
    .map(({ client, key, outcome }) => ({ client, key, number: outcome.decision! }))
  const decided = new Map<number, Key>()

  for (const { client, key, number } of [...timeline.all('decision'), ...votes]) {
    if ((decided.get(number) ?? key) !== key) {
      yield `decision ${number} is ${key} for ${client}, but ${decided.get(number)} for another`
    }

    decided.set(number, key)
  }
}

function* nameWentBack(timeline: Timeline) {
  const lookups = timeline.successes('resolve')
  for (const call of lookups) {
    const earlier = lookups.filter(
      ({ client, to, outcome }) =>
        client === call.client && to === call.to && outcome.atMs < call.atMs,
    )
    if (earlier.some(({ outcome }) => BigInt(outcome.sequence!) > BigInt(call.outcome.sequence!))) {
      yield `${timeline.describe(call)} returned an older record than before`
    }
  }
}

/**
 * A violation of these rules can disappear when a late message arrives, so a run waits for them to
 * hold before it ends.
 */
const DELIVERY_RULES = {
  'lost-message': lostMessage,
  'lost-mail': lostMail,
  'lost-copy': lostCopy,
  'lost-receipt': lostReceipt,
  'lost-broadcast': lostBroadcast,
  'lost-topic-message': lostTopicMessage,
}

const SAFETY_RULES = {
  'corrupt-message': corruptMessage,
  'receipt-order': receiptOrder,
  'duplicate-message': duplicateMessage,
  'broadcast-in-vacuum': broadcastInVacuum,
  'reordered-message': reorderedMessage,
  'slow-call': slowCall,
  'foreign-error': foreignError,
  'peer-event-order': peerEventOrder,
  'early-leave': earlyLeave,
  'late-leave': lateLeave,
  'gave-up': gaveUp,
  'failure-without-fault': failureWithoutFault,
  'lost-edit': lostEdit,
  'wrong-feed': wrongFeed,
  'conflicting-decision': conflictingDecision,
  'name-went-back': nameWentBack,
}

function apply(rules: Readonly<Record<string, Rule>>, timeline: Timeline): Violation[] {
  return Object.entries(rules).flatMap(([rule, find]) =>
    [...find(timeline)].map((text) => ({ rule, text })),
  )
}

/**
 * Returns the acknowledged messages that have not arrived. Call it before the final `close()`,
 * because closed clients are exempt.
 */
export function undelivered(events: readonly Recorded[]): Violation[] {
  return apply(DELIVERY_RULES, new Timeline(events))
}

/** Returns the violations that no later event can undo. */
export function violations(events: readonly Recorded[]): Violation[] {
  const timeline = new Timeline(events)
  return [
    ...timeline.all('violation').map(({ rule, text }) => ({ rule, text })),
    ...apply(SAFETY_RULES, timeline),
  ]
}
