// Parses and applies the settings that allow or deny countries, autonomous systems and origins.

/**
 * An allow-list (`only`), a deny-list whose entries start with `!` (`except`), or an empty list
 * that allows everything (`any`).
 */
export interface FilterList {
  readonly kind: 'any' | 'only' | 'except'
  readonly names: ReadonlySet<string>
}

/**
 * Parses `DE,FR` or `!DE,!FR`. Returns undefined if the two forms are mixed or a name is invalid.
 */
export function parseFilterList(
  text: string,
  isName: (name: string) => boolean,
): FilterList | undefined {
  const words = splitAtCommas(text)
  const denied = words.filter((word) => word.startsWith('!'))
  const isMixed = denied.length > 0 && denied.length < words.length
  if (isMixed) {
    return undefined
  }

  const names = words.map((word) => word.replace(/^!/, ''))
  if (!names.every(isName)) {
    return undefined
  }

  if (words.length === 0) {
    return { kind: 'any', names: new Set() }
  }

  return { kind: denied.length > 0 ? 'except' : 'only', names: new Set(names) }
}

/**
 * Checks a name against a list. If the name is unknown, an allow-list rejects it and a deny-list
 * accepts it.
 */
export function isAllowed({ kind, names }: FilterList, name: string | undefined): boolean {
  if (kind === 'any') {
    return true
  }

  const isNamed = name !== undefined && names.has(name)
  return kind === 'only' ? isNamed : !isNamed
}

export const isCountry = (name: string) => /^[A-Z][A-Z0-9]$/.test(name)
export const isAsn = (name: string) => /^[1-9]\d{0,9}$/.test(name)

/**
 * Accepts an origin in the form that browsers send: a scheme and a host, plus a port unless it is
 * the default.
 */
export function isOrigin(text: string): boolean {
  const form = /^(https?):\/\/(?:[a-z0-9_-]+(?:\.[a-z0-9_-]+)*|\[[0-9a-f:]+\])(?::([1-9]\d{0,4}))?$/
  const [, scheme, port] = form.exec(text) ?? []
  if (port === undefined) {
    return scheme !== undefined
  }

  const defaultPort = scheme === 'https' ? '443' : '80'
  return Number(port) <= 65_535 && port !== defaultPort
}

/** Parses a comma-separated list of origins. Returns undefined if any entry is invalid. */
export function parseOrigins(text: string): ReadonlySet<string> | undefined {
  const origins = splitAtCommas(text)
  return origins.every(isOrigin) ? new Set(origins) : undefined
}

function splitAtCommas(text: string): readonly string[] {
  return text
    .split(',')
    .map((word) => word.trim())
    .filter((word) => word !== '')
}
