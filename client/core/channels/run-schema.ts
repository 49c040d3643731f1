// Validates a value with the application's schema, which can come from any library that implements
// Standard Schema (https://standardschema.dev).

import type { Schema } from '../api.ts'
import { isThenable, report } from '../base/listeners.ts'

/** The value is invalid if there are `issues`. Otherwise, `value` is the schema's output. */
export interface SchemaResult {
  readonly value?: unknown
  readonly issues?: unknown
}

/** Returns a promise only if the schema is asynchronous. Never throws or rejects. */
export function runSchema(
  schema: Schema<unknown> | undefined,
  value: unknown,
): SchemaResult | Promise<SchemaResult> {
  if (schema === undefined) {
    return { value }
  }

  try {
    const result = schema['~standard'].validate(value) as SchemaResult | PromiseLike<SchemaResult>
    return isThenable(result)
      ? Promise.resolve(result as PromiseLike<SchemaResult>).catch(onSchemaError)
      : result
  } catch (error) {
    return onSchemaError(error)
  }
}

/**
 * A schema that throws is a bug in the application. We report it, and count the value as invalid.
 */
function onSchemaError(error: unknown): SchemaResult {
  report(error)
  return { issues: [error] }
}
