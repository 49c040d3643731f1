// Decides whether the edge works, from the outcomes of the calls that real users have caused. A
// probe could not tell, because an empty object still works when every real one is damaged.
//
// Each isolate keeps a `CallLog` with the latest outcome of each object that it has called. It
// sends that `Evidence` along with its reports, and the metrics service merges all of it into a log
// of its own. Merging the same evidence twice changes nothing, so a lost report does no harm.
//
// 1. We count objects and not calls, so the retries of one broken room cannot outvote the others.
// 2. A part is unavailable once at least half of its objects in use fail, and that has lasted.
// 3. Failures that a user can provoke count once for each address, and only if several have them.
// 4. Evidence expires by its age, so nothing here needs a timer.

import { BoundedMap } from '../base/containers/bounded-map.ts'
import { findQuotaProblem } from './allowance/quota.ts'

/** How long an outcome counts. This covers two probes of an open circuit breaker. */
export const EVIDENCE_LIFETIME_MS = 90_000
/** Failures must go on for this long, because a deploy breaks all calls that are in flight. */
export const OUTAGE_MIN_MS = 10_000
/** One user may well have two addresses, one of IPv4 and one of IPv6. */
const CALLERS_MIN = 3
/** The most recently called objects of a class or service stand for all of them. */
const OBJECTS_MAX = 64

/**
 * `services` are the objects on which the other parts depend, such as the user directory. `others`
 * has every class that no other part claims, so a new class counts without being listed. `logins`
 * are the application's `authorize` hook and its identity provider's keys.
 */
export const PARTS = ['rooms', 'mail', 'dht', 'documents', 'services', 'others', 'logins'] as const
export type Part = (typeof PARTS)[number]

/** `degraded` means that some objects fail, which harms only their own users. */
export const PART_STATUSES = ['ok', 'degraded', 'unavailable', 'unknown'] as const
export type PartStatus = (typeof PART_STATUSES)[number]

export const EDGE_STATUSES = ['ok', 'quota', 'unavailable', 'unknown'] as const

export interface PartVerdict {
  readonly status: PartStatus
  readonly reason?: string
}

export interface Verdict {
  readonly status: (typeof EDGE_STATUSES)[number]
  /** The cause, unless the status is `ok`. */
  readonly reason?: string
  readonly parts: Readonly<Record<Part, PartVerdict>>
}

/** Anyone may read a reason, so it never quotes an error or names an object. */
const CAUSES = {
  storage: { text: 'storage errors', canBeProvoked: false },
  exception: { text: 'exceptions', canBeProvoked: false },
  rejection: { text: 'type or range errors', canBeProvoked: true },
  message: { text: 'exceptions on open sockets', canBeProvoked: true },
  overload: { text: 'overload', canBeProvoked: true },
  timeout: { text: 'timeouts', canBeProvoked: true },
  skipped: { text: 'an open circuit breaker', canBeProvoked: true },
  hookError: { text: 'exceptions in the authorize hook', canBeProvoked: true },
  hookTimeout: { text: 'timeouts of the authorize hook', canBeProvoked: true },
  hookAnswer: { text: 'invalid answers of the authorize hook', canBeProvoked: true },
  keyDownload: { text: 'failed downloads of TOKEN_JWKS_URL', canBeProvoked: false },
}
export type FailureCause = keyof typeof CAUSES

const PARTS_BY_CLASS: Readonly<Record<string, Part>> = {
  SignalingRoom: 'rooms',
  RelayMailbox: 'mail',
  DhtShard: 'dht',
  DocumentLog: 'documents',
}

const OBJECT_NOUNS = {
  rooms: 'rooms',
  mail: 'mailboxes',
  dht: 'DHT shards',
  documents: 'documents',
  services: 'objects',
  others: 'objects',
}

/** What was called. */
export interface Subject {
  readonly part: Part
  /** A part may have several services or classes, and each of them is judged by itself. */
  readonly service?: string
  /** The object's name. For the hook, each caller stands for an object. */
  readonly object: string
}

export function findObjectSubject(objectClass: string, object: string): Subject {
  const part = PARTS_BY_CLASS[objectClass]
  return part === undefined ? { part: 'others', service: objectClass, object } : { part, object }
}

/** How a call has ended. */
export interface Outcome extends Subject {
  readonly method: string
  readonly atMs: number
  readonly failure?: Failure
}

interface Failure {
  readonly cause: FailureCause
  /** When the object began to fail. */
  readonly sinceMs: number
  /** A short hash of the caller's address or user, or on an open socket the caller's account. */
  readonly caller?: number
}

type FailedOutcome = Outcome & { readonly failure: Failure }

export interface QuotaRefusal {
  readonly problem: string
  readonly atMs: number
}

export interface Evidence {
  readonly outcomes: readonly Outcome[]
  /** The latest refusal for a user's allowance, and the latest for a limit of the whole edge. */
  readonly refusals: readonly QuotaRefusal[]
}

export const NO_EVIDENCE: Evidence = { outcomes: [], refusals: [] }

/** The part of the metrics service that gives the verdict. */
export interface VerdictService {
  /** Adds the caller's evidence first. Rejects if the service cannot write. */
  judge(evidence: Evidence): Verdict
}

/** Any other quota stops everybody: the plan, a spending limit, or a full disk. */
export const isAllowance = (problem: string) => problem.startsWith('the daily allowance of')

/** How the platform, or the object itself, ends an object that its users have overloaded. */
const OVERLOAD = /overloaded|exceeded|too many unread bytes|connection lost/i

export function findFailureCause(error: unknown): FailureCause {
  if (error instanceof RangeError || error instanceof TypeError) {
    return 'rejection'
  }

  // Drizzle wraps the errors of storage.
  const text = error instanceof Error ? `${error.message} ${error.cause}` : ''
  if (text.includes('SQLITE_')) {
    return 'storage'
  }

  return OVERLOAD.test(text) ? 'overload' : 'exception'
}

const isRecent = ({ atMs }: { atMs: number }, nowMs: number) =>
  Math.abs(nowMs - atMs) < EVIDENCE_LIFETIME_MS

const hasFailed = (outcome: Outcome): outcome is FailedOutcome => outcome.failure !== undefined

export const showsTrouble = ({ outcomes, refusals }: Evidence) =>
  refusals.length > 0 || outcomes.some(hasFailed)

export class CallLog {
  /** The outcomes of each part or service, by the object's name. */
  readonly #groups = new Map<string, BoundedMap<string, Outcome>>()
  readonly #refusals = new Map<'allowance' | 'edge', QuotaRefusal>()

  record(outcome: Outcome): void {
    const groupName = outcome.service ?? outcome.part
    const group = this.#groups.get(groupName) ?? new BoundedMap(OBJECTS_MAX)
    this.#groups.set(groupName, group)

    const known = group.get(outcome.object)
    if (known === undefined) {
      group.set(outcome.object, outcome)
    } else {
      const isNewer = outcome.atMs >= known.atMs
      group.set(outcome.object, isNewer ? combine(known, outcome) : combine(outcome, known))
    }
  }

  recordRefusal(refusal: QuotaRefusal): void {
    const scope = isAllowance(refusal.problem) ? 'allowance' : 'edge'
    if (refusal.atMs >= (this.#refusals.get(scope)?.atMs ?? 0)) {
      this.#refusals.set(scope, refusal)
    }
  }

  merge({ outcomes, refusals }: Evidence): void {
    for (const outcome of outcomes) {
      this.record(outcome)
    }

    for (const refusal of refusals) {
      this.recordRefusal(refusal)
    }
  }

  evidence(nowMs: number): Evidence {
    const outcomes = [...this.#groups.values()].flatMap((group) => [...group.values()])
    return {
      outcomes: outcomes.filter((outcome) => isRecent(outcome, nowMs)),
      refusals: [...this.#refusals.values()].filter((refusal) => isRecent(refusal, nowMs)),
    }
  }
}

/** Returns what two outcomes of the same object say about it. */
function combine(earlier: Outcome, later: Outcome): Outcome {
  if (!hasFailed(earlier) || !isRecent(earlier, later.atMs)) {
    return later
  }

  if (hasFailed(later)) {
    const { cause } = later.failure.cause === 'skipped' ? earlier.failure : later.failure
    const sinceMs = Math.min(earlier.failure.sinceMs, later.failure.sinceMs)
    return { ...later, failure: { ...later.failure, cause, sinceMs } }
  }

  // An object that cannot store may still read, and a bug may break only one of its methods.
  const hasRecovered = later.method === earlier.method && earlier.failure.cause !== 'storage'
  return hasRecovered ? later : earlier
}

export function judge({ outcomes, refusals }: Evidence): Verdict {
  const parts = forEachPart((part) => judgePart(part, outcomes))

  const limit = refusals.find(({ problem }) => !isAllowance(problem))
  if (limit !== undefined) {
    return { status: 'quota', reason: limit.problem, parts }
  }

  const outages = Object.values(parts).filter(({ status }) => status === 'unavailable')
  if (outages.length > 0) {
    return { status: 'unavailable', reason: outages.map(({ reason }) => reason).join(', '), parts }
  }

  return { status: 'ok', parts }
}

/** Returns what we can say if the call to the metrics service has failed with this error. */
export function judgeWithoutService(error: unknown): Verdict {
  const parts = forEachPart(() => ({ status: 'unknown' }))
  const problem = findQuotaProblem(error)
  if (problem !== undefined) {
    return { status: 'quota', reason: problem, parts }
  }

  const reason = 'the metrics object, which judges its health, has failed or does not answer'
  return { status: 'unknown', reason, parts }
}

function forEachPart(decide: (part: Part) => PartVerdict): Verdict['parts'] {
  return Object.fromEntries(PARTS.map((part) => [part, decide(part)])) as Verdict['parts']
}

function judgePart(part: Part, allOutcomes: readonly Outcome[]): PartVerdict {
  const outcomes = allOutcomes.filter((outcome) => outcome.part === part)
  let verdict: PartVerdict = { status: 'ok' }

  for (const service of new Set(outcomes.filter(hasFailed).map(({ service }) => service))) {
    const used = outcomes.filter((outcome) => outcome.service === service)
    const failed = used.filter(hasFailed)

    const reason = describeFailures(failed, used.length)

    if (isOutage(failed, used.length - failed.length)) {
      return { status: 'unavailable', reason }
    }

    verdict = { status: 'degraded', reason }
  }

  return verdict
}

/** `failed` is not empty, and all of its outcomes are of one part and service. */
function describeFailures(failed: readonly FailedOutcome[], usedCount: number): string {
  const { part, service } = failed[0] as FailedOutcome
  const causes = [...new Set(failed.map(({ failure }) => CAUSES[failure.cause].text))].join(' and ')
  if (part === 'logins') {
    return `logins are failing with ${causes}`
  }

  const objects = service === undefined ? OBJECT_NOUNS[part] : `${service} ${OBJECT_NOUNS[part]}`
  return `${objects} are failing with ${causes} (${failed.length} of ${usedCount} recently used)`
}

function isOutage(failed: readonly FailedOutcome[], workingObjects: number): boolean {
  const certain = failed.filter(({ failure }) => !CAUSES[failure.cause].canBeProvoked)
  const doubtful = failed.filter(({ failure }) => CAUSES[failure.cause].canBeProvoked)
  const callers = new Set(doubtful.map(({ failure }) => failure.caller)).size

  const isWidespread = callers >= CALLERS_MIN
  const counted = isWidespread ? failed : certain
  const failingObjects = certain.length + (isWidespread ? callers : 0)

  const firstAtMs = Math.min(...counted.map(({ failure }) => failure.sinceMs))
  const lastAtMs = Math.max(...counted.map(({ atMs }) => atMs))
  return failingObjects >= workingObjects && lastAtMs - firstAtMs >= OUTAGE_MIN_MS
}

/** Returns a sentence for the operator. */
export function describeVerdict({ status, reason }: Pick<Verdict, 'status' | 'reason'>): string {
  switch (status) {
    case 'ok':
      return 'The edge is up.'
    case 'quota':
      return `The edge is out of quota: ${reason}.`
    case 'unavailable':
      return `The edge has an outage: ${reason}.`
    case 'unknown':
      return `The state of the edge is unknown: ${reason}.`
  }
}
