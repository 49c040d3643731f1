// Applies a history's schema to the content of its messages. The channel validates only what
// arrives, but a stored message may be older than the schema, or come from a device that has none.

import { oncePerMicrotask, type Schema } from '../../core/index.ts'
import { runSchema, type SchemaResult } from '../../core/internals.ts'
import type { ListedMessage } from './store.ts'

/** One problem, as a Standard Schema reports it. */
interface Issue {
  readonly message?: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[]
}

/** Returns a text such as "tags.0: expected a string". A schema may have thrown any value. */
function describeIssue(issue: Issue | undefined): string {
  const message = issue?.message ?? 'invalid value'
  const path = Array.isArray(issue?.path) ? issue.path : []
  const field = Array.from(path, (segment) => String(segment?.key ?? segment)).join('.')

  return field === '' ? message : `${field}: ${message}`
}

function throwIfInvalid({ issues }: SchemaResult): void {
  if (issues === undefined) {
    return
  }

  const firstIssue = describeIssue((issues as readonly Issue[] | null)?.[0])
  const problem = `history.send: the content does not match the schema (${firstIssue})`
  throw new TypeError(problem, { cause: issues })
}

export class ContentValidator {
  readonly #schema: Schema<unknown> | undefined
  readonly #onLateResult: () => void
  /** By the message's encoded content, so that each is validated once. */
  readonly #results = new WeakMap<Uint8Array, SchemaResult | Promise<SchemaResult>>()

  /** `onLateResult` is called when an asynchronous schema has finished with some messages. */
  constructor(schema: Schema<unknown> | undefined, onLateResult: () => void) {
    this.#schema = schema
    this.#onLateResult = oncePerMicrotask(onLateResult)
  }

  /**
   * The valid messages get the schema's output as their content. A message is in neither list while
   * an asynchronous schema is running.
   */
  partition(messages: readonly ListedMessage[]): Record<'valid' | 'invalid', ListedMessage[]> {
    const valid: ListedMessage[] = []
    const invalid: ListedMessage[] = []

    for (const message of messages) {
      const result = this.#results.get(message.encodedContent) ?? this.#validate(message)
      if (result instanceof Promise) {
        continue
      }

      if (result.issues === undefined) {
        valid.push({ ...message, content: result.value })
      } else {
        invalid.push(message)
      }
    }

    return { valid, invalid }
  }

  /**
   * Fails if the content is invalid, because such a message would be sent but never be listed.
   * Returns a promise only if the schema is asynchronous.
   */
  checkOutgoing(content: unknown): Promise<void> | void {
    const result = runSchema(this.#schema, content)
    return result instanceof Promise ? result.then(throwIfInvalid) : throwIfInvalid(result)
  }

  #validate({ encodedContent, content }: ListedMessage): SchemaResult | Promise<SchemaResult> {
    const result = runSchema(this.#schema, content)
    this.#results.set(encodedContent, result)

    if (result instanceof Promise) {
      void result.then((lateResult) => {
        this.#results.set(encodedContent, lateResult)
        this.#onLateResult()
      })
    }

    return result
  }
}
