// Remembers the documents that were closed with edits that exist nowhere else, until the
// application has been told. The `close()` of the document's handle normally reports that. If the
// client has closed the handle by itself, the client's own `close()` does.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { isVoluntarySignOut, reportUncaught } from './problems.ts'

export class UnsavedEdits {
  readonly #errorsByDocumentId = new Map<string, WaypostError>()

  record(documentId: string, error: WaypostError): void {
    this.#errorsByDocumentId.set(documentId, error)
  }

  forget(documentId: string): void {
    this.#errorsByDocumentId.delete(documentId)
  }

  /** Returns a document's error, if it has one, and forgets it. */
  take(documentId: string): WaypostError | undefined {
    const error = this.#errorsByDocumentId.get(documentId)
    this.forget(documentId)
    return error
  }

  /**
   * Reports the first remaining error when the client closes. `clientError` is what has closed the
   * client, or undefined if the application has called `close()`.
   */
  reportAtClientClose(clientError: WaypostError | undefined): void {
    const [firstError] = this.#errorsByDocumentId.values()
    this.#errorsByDocumentId.clear()

    // A user who signs out has agreed to give up unsent work.
    if (firstError === undefined || isVoluntarySignOut(clientError)) {
      return
    }

    // We can reject the application's own call. Otherwise nobody is there to catch the error.
    if (clientError === undefined) {
      throw firstError
    }

    reportUncaught(firstError)
  }
}
