// Calls the application's `validate` and `apply` functions for the appends of a
// DAG. A hostile value can make them throw. That counts as a no, so all members treat it alike.

import type { Rules } from '../../../protocol/features/dag/batch.ts'
import type * as wire from '../../../protocol/features/dag/crypto/wire.ts'
import type { DagOptions } from './api.ts'
import { toPublicVertex } from './vertices.ts'

export class ApplicationRules implements Rules {
  readonly #validate: DagOptions['validate']
  readonly #apply: DagOptions['apply']
  readonly #onError: (error: unknown) => void

  constructor({ validate, apply }: DagOptions, onError: (error: unknown) => void) {
    this.#validate = validate
    this.#apply = apply
    this.#onError = onError
  }

  /** If the application has a `validate` function, it must return true for the append. */
  validate(append: wire.Append): boolean {
    const validate = this.#validate ?? (() => true)
    return this.#falseIfThrows(() => validate(toPublicVertex(append)) === true)
  }

  /** Returns true if the append is accepted, which it is unless `apply` returns false. */
  apply(append: wire.Append, data: Map<string, unknown>): boolean {
    const apply = this.#apply
    if (apply === undefined) {
      return true
    }

    return this.#falseIfThrows(() => apply(toPublicVertex(append), data) !== false)
  }

  #falseIfThrows(check: () => boolean): boolean {
    try {
      return check()
    } catch (error) {
      this.#onError(error)
      return false
    }
  }
}
