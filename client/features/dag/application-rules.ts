// Calls the application's `validate` and `apply` functions for the signed changes (*vertices*) of a
// DAG. A hostile value can make them throw. That counts as a no, so all members treat it alike.

import type * as wire from '../../../protocol/features/dag/crypto/wire.ts'
import type { DagOptions } from './api.ts'
import { toPublicVertex } from './vertices.ts'

export class ApplicationRules {
  readonly #validate: DagOptions['validate']
  readonly #apply: DagOptions['apply']
  readonly #onError: (error: unknown) => void

  constructor({ validate, apply }: DagOptions, onError: (error: unknown) => void) {
    this.#validate = validate
    this.#apply = apply
    this.#onError = onError
  }

  /** If the application has a `validate` function, it must return true for the vertex. */
  validate(vertex: wire.Vertex): boolean {
    const validate = this.#validate ?? (() => true)
    return this.#falseIfThrows(() => validate(toPublicVertex(vertex)) === true)
  }

  /** Returns true if the vertex is accepted, which it is unless `apply` returns false. */
  apply(vertex: wire.Vertex, data: Map<string, unknown>): boolean {
    const apply = this.#apply
    if (apply === undefined) {
      return true
    }

    return this.#falseIfThrows(() => apply(toPublicVertex(vertex), data) !== false)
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
