// The results of the doctor's checks, their verdict, and their text form. That text is meant to be
// pasted into bug reports, so it contains no secrets and no complete IP addresses.

export type CheckState = 'ok' | 'warn' | 'bad' | 'skipped'

export interface Finding {
  readonly id: string
  readonly title: string
  readonly state: CheckState
  /** What the check has found, as a sentence for the user. */
  readonly what: string
  readonly advice?: string | undefined
}

/** For each state that a check can end in, a function that creates its finding. */
export type Outcomes = Readonly<Record<CheckState, (what: string, advice?: string) => Finding>>

export function outcomes(id: string, title: string): Outcomes {
  function withState(state: CheckState) {
    return (what: string, advice?: string): Finding => ({ id, title, state, what, advice })
  }

  return {
    ok: withState('ok'),
    warn: withState('warn'),
    bad: withState('bad'),
    skipped: withState('skipped'),
  }
}

/** Sums up the findings in one sentence. `subject` is where they ran, such as "This browser". */
export function describeVerdict(subject: string, findings: readonly Finding[]): string {
  const states = new Map(findings.map(({ id, state }) => [id, state]))
  const hasFailed = (id: string) => states.get(id) === 'bad'

  // The most fundamental problem comes first. If a socket gets through although the first request
  // has failed, the network is not to blame.
  const hasWorkingSocket = states.has('socket') && !hasFailed('socket')
  if (hasFailed('edge') && hasWorkingSocket) {
    return `${subject} cannot connect, because the edge refuses it.`
  }

  if (['edge', 'pass', 'socket'].some(hasFailed)) {
    return `${subject} cannot connect, because it cannot reach the edge.`
  }

  if (hasFailed('health')) {
    return `${subject} reaches the edge, but the edge is not healthy.`
  }

  if (hasFailed('token')) {
    return `${subject} reaches the edge, but the edge refuses the token.`
  }

  if (states.get('token') === 'warn') {
    return `${subject} reaches the edge. The remaining checks need a token.`
  }

  if (findings.some(({ state }) => state === 'bad')) {
    return `${subject} connects, but has problems.`
  }

  if (findings.some(({ state }) => state === 'warn')) {
    return `${subject} connects, with some warnings.`
  }

  if (findings.some(({ state }) => state === 'skipped')) {
    return `${subject} connects, and everything that could be checked works.`
  }

  return `${subject} connects, and everything works.`
}

/** Keeps enough of an address to distinguish networks, but not to identify the user. */
export function shortAddress(address: string): string {
  if (address.endsWith('.local')) {
    return 'hidden'
  }

  const parts = address.split('.')
  if (parts.length === 4) {
    return `${parts[0]}.${parts[1]}.x.x`
  }

  const isIpv6 = address.includes(':')
  if (!isIpv6) {
    return address
  }

  // The first half of an IPv6 address identifies a household, so we show only the first two groups.
  return `${address.split(':').slice(0, 2).join(':')}:…`
}

/** Matches IPv4 and IPv6 addresses. */
const ADDRESSES = /\b\d{1,3}(?:\.\d{1,3}){3}\b|\b[0-9a-f]{1,4}(?::[0-9a-f]{0,4}){2,7}/gi

export const shortenAddresses = (text: string) => text.replace(ADDRESSES, shortAddress)

/** Returns the finding as one line, followed by an indented line for its advice. */
export function findingText({ title, state, what, advice }: Finding): string {
  const line = `[${state}] ${title}: ${shortenAddresses(what)}`
  return advice === undefined ? line : `${line}\n      ${shortenAddresses(advice)}`
}
