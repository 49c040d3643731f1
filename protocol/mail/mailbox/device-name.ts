// Derives the name under which a device appears in the user's list of devices.

/**
 * A User-Agent header also names the browsers and systems that its own derive from. For example,
 * Edge's includes "Chrome" and "Safari". The more specific patterns therefore come first.
 */
const PROGRAMS = {
  Edge: /Edg/,
  Firefox: /Firefox|FxiOS/,
  Chrome: /Chrome|CriOS/,
  Safari: /Safari/,
  Node: /^(node|undici)/,
}
const SYSTEMS = {
  Android: /Android/,
  iOS: /iPhone|iPad/,
  Windows: /Windows/,
  macOS: /Mac OS/,
  ChromeOS: /CrOS/,
  Linux: /Linux/,
}

/**
 * Returns a name such as 'Firefox on Android'. It uses only fixed words, so a device cannot put its
 * own text in front of the user.
 */
export function deviceName(userAgent: string): string {
  const names = [findMatch(PROGRAMS, userAgent), findMatch(SYSTEMS, userAgent)]
  return names.filter(Boolean).join(' on ') || 'Unknown device'
}

function findMatch(patterns: Record<string, RegExp>, userAgent: string): string | undefined {
  const [name] = Object.entries(patterns).find(([, pattern]) => pattern.test(userAgent)) ?? []
  return name
}
