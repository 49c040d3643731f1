// Applies a history's schema to the content of its messages. The channel validates only what
// arrives, but a stored message may be older than the schema, or come from a device that has none.

import type { Schema } from '../../core/index.ts'
import { runSchema, type SchemaResult } from '../../core/internals.ts'
import type { ListedMessage } from './store.ts'

export class ContentValidator {
  readonly #schema: Schema<unknown> | undefined
  readonly #onLateResult: () => void
  /** By the message's encoded content, so that each is validated once. */
  readonly #results = new WeakMap<Uint8Array, SchemaResult | Promise<SchemaResult>>()

  /** `onLateResult` is called whenever an asynchronous schema has finished with a message. */
  constructor(schema: Schema<unknown> | undefined, onLateResult: () => void) {
    this.#schema = schema
    this.#onLateResult = onLateResult
  }

  /** Returns the messages that are known to be valid, with the schema's output as their content. */
  selectValid(messages: readonly ListedMessage[]): ListedMessage[] {
    return messages.flatMap((message) => {
      const result = this.#results.get(message.encodedContent) ?? this.#validate(message)
      if (result instanceof Promise || result.issues !== undefined) {
        return []
      }

      return [{ ...message, content: result.value }]
    })
  }

  /** Rejects if the content is invalid. Such a message would be sent, but never be listed. */
  async checkOutgoing(content: unknown): Promise<void> {
    const { issues } = await runSchema(this.#schema, content)
    if (issues !== undefined) {
      throw new TypeError('history.send: the content does not match the schema', { cause: issues })
    }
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
