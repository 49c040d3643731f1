// Reads untrusted text, such as JSON, without throwing.

/**
 * Runs a parser or a library that reports invalid input by throwing, and returns undefined if it
 * does. For our own codecs, use `tryDecode`, which does not hide bugs.
 */
export function unlessThrown<Value>(run: () => Value): Value | undefined {
  try {
    return run()
  } catch {
    return undefined
  }
}

export type JsonFields = Readonly<Record<string, unknown>>

const isObject = (value: unknown): value is JsonFields =>
  typeof value === 'object' && value !== null

/** Returns an empty object if the value is not an object. */
export function jsonFields(value: unknown): JsonFields {
  return isObject(value) ? value : {}
}

/** Returns undefined unless the text is a JSON object. */
export function parseJsonFields(text: string): JsonFields | undefined {
  const value: unknown = unlessThrown(() => JSON.parse(text))
  return isObject(value) && !Array.isArray(value) ? value : undefined
}
