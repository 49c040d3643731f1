// Reads JSON objects from untrusted text.

export type JsonFields = Readonly<Record<string, unknown>>

const isObject = (value: unknown): value is JsonFields =>
  typeof value === 'object' && value !== null

/** Returns an empty object if the value is not an object. */
export function jsonFields(value: unknown): JsonFields {
  return isObject(value) ? value : {}
}

/** Returns undefined unless the text is a JSON object. */
export function parseJsonFields(text: string): JsonFields | undefined {
  try {
    const value: unknown = JSON.parse(text)
    return isObject(value) && !Array.isArray(value) ? value : undefined
  } catch {
    return undefined
  }
}
