// The results of the doctor's checks, and their text form for bug reports. A report contains no
// secrets and no complete IP addresses.

export type State = 'ok' | 'warn' | 'bad'

export interface Finding {
  readonly id: string
  readonly title: string
  readonly state: State
  readonly what: string
  readonly advice?: string | undefined
}

/** Returns a function for each state that a check can end in. */
export function check(id: string, title: string) {
  const as =
    (state: State) =>
    (what: string, advice?: string): Finding => ({ id, title, state, what, advice })
  return { ok: as('ok'), warn: as('warn'), bad: as('bad') }
}

export function verdictOf(findings: readonly Finding[]): string {
  const bad = findings.filter(({ state }) => state === 'bad')
  const warned = findings.filter(({ state }) => state === 'warn').length
  const doesSocketWork = findings.some(({ id, state }) => id === 'socket' && state !== 'bad')
  if (doesSocketWork && bad.some(({ id }) => id === 'edge')) {
    return 'This browser cannot connect, because the edge refuses it.'
  }

  if (bad.some(({ id }) => id === 'edge' || id === 'socket' || id === 'pass')) {
    return 'This browser cannot connect, because it cannot reach the edge.'
  }

  if (bad.some(({ id }) => id === 'token')) {
    return 'This browser reaches the edge, but the edge refuses the token.'
  }

  if (bad.length > 0) {
    return 'This browser connects, but has problems. See the details below.'
  }

  if (warned > 0) {
    return 'This browser connects. See the warnings below.'
  }

  return 'This browser connects, and everything works.'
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

  if (!address.includes(':')) {
    return address
  }

  // The first half of an IPv6 address identifies a household, so we show only the first two groups.
  return `${address.split(':').slice(0, 2).join(':')}:…`
}

const ADDRESSES = /\b\d{1,3}(?:\.\d{1,3}){3}\b|\b[0-9a-f]{1,4}(?::[0-9a-f]{0,4}){2,7}/gi

export interface About {
  readonly edge: string
  readonly version: string
  readonly browser: string
  readonly at: Date
}

export function reportOf(
  { edge, version, browser, at }: About,
  findings: readonly Finding[],
): string {
  const lines = findings.flatMap(({ title, state, what, advice }) => [
    `[${state}] ${title}: ${what}`,
    ...(advice === undefined ? [] : [`      ${advice}`]),
  ])
  const text = [verdictOf(findings), '', ...lines].join('\n').replace(ADDRESSES, shortAddress)

  return [
    `Waypost doctor, ${at.toISOString()}`,
    `edge ${edge}, version ${version}`,
    browser,
    '',
    text,
    '',
  ].join('\n')
}
