// The shared notes: a Yjs text that records who wrote what, and where each user's caret is.

import type { RoomDocument } from '../../../client/features/documents/index.ts'
import {
  createAbsolutePositionFromRelativePosition,
  createRelativePositionFromJSON,
  createRelativePositionFromTypeIndex,
  type Doc,
  type RelativePosition,
  relativePositionToJSON,
  type YText,
} from '../../../client/features/documents/internals.ts'

/** A piece of text by one author. The initial text has none. */
export interface AuthoredText {
  readonly text: string
  readonly author: string | undefined
}

/** What a user shows the room about the notes. */
export interface AuthorPresence {
  name: string
  /** A relative position of Yjs, as JSON. */
  caret?: unknown
}

interface Edit {
  readonly index: number
  readonly removed: string
  readonly inserted: string
}

/** Returning visitors have this text already, so rename the document if you change it. */
const INITIAL_TEXT = `Saturday’s hike
Meet at the old signpost.
Ada brings: a map
Bob brings: coffee`

export function fillNotes(doc: Doc): void {
  doc.getText('notes').insert(0, INITIAL_TEXT)
}

export class Notes {
  readonly shared: RoomDocument<AuthorPresence>
  readonly #text: YText
  readonly #author: string

  constructor(shared: RoomDocument<AuthorPresence>, author: string, onChange: () => void) {
    this.shared = shared
    this.#text = shared.doc.getText('notes')
    this.#author = author

    this.#text.observe(onChange)
    shared.on('state', onChange)
    shared.on('status', onChange)
  }

  get text(): string {
    return this.#text.toString()
  }

  get runs(): AuthoredText[] {
    const delta: { insert: string; attributes?: { author?: string } }[] = this.#text.toDelta()
    return delta.map(({ insert, attributes }) => ({ text: insert, author: attributes?.author }))
  }

  /** The other users who have a caret in the notes. */
  get otherAuthors(): string[] {
    const authors = this.shared.room.peers.map(({ presence }) => presence.caret && presence.name)
    return [...new Set(authors)].filter(
      (author): author is string => typeof author === 'string' && author !== this.#author,
    )
  }

  findCaret(author: string): number | undefined {
    const { presence: own, peers } = this.shared.room
    const presences = [own, ...peers.map(({ presence }) => presence)]
    const caret = presences.findLast(({ name, caret }) => name === author && caret)?.caret
    return caret ? this.#toIndex(createRelativePositionFromJSON(caret)) : undefined
  }

  moveCaret(index: number): void {
    // The JSON form of a position still contains class instances.
    const caret = structuredClone(relativePositionToJSON(this.#toRelativePosition(index)))
    if (this.shared.state !== 'closed') {
      this.shared.room.updatePresence({ caret })
    }
  }

  /** Moves the caret to the end of the line that begins with the author's name, or of the text. */
  moveToOwnLine(): void {
    let lineStart = 0
    for (const line of this.text.split('\n')) {
      if (startsWithName(line, this.#author)) {
        return this.moveCaret(lineStart + line.length)
      }

      lineStart += line.length + 1
    }

    this.moveCaret(this.#text.length)
  }

  insertAtCaret(text: string): void {
    const index = this.findCaret(this.#author) ?? this.#text.length
    this.#apply({ index, removed: '', inserted: text })
  }

  /** Keeps a text area and the notes equal, until the returned function is called. */
  bind(field: HTMLTextAreaElement): () => void {
    const { doc } = this.shared
    const saveSelection = () => ({
      start: this.#toRelativePosition(field.selectionStart),
      end: this.#toRelativePosition(field.selectionEnd),
    })

    // Replacing a field's value moves its selection, so we save it before each change.
    let selection = saveSelection()
    const beforeChange = () => {
      selection = saveSelection()
    }
    const afterChange = () => {
      if (field.value === this.text) {
        return
      }

      field.value = this.text

      if (field.matches(':focus')) {
        const { start, end } = selection
        field.setSelectionRange(this.#toIndex(start) ?? 0, this.#toIndex(end) ?? 0)
      }
    }

    field.value = this.text
    field.oninput = () => this.#apply(findEdit(this.text, field))
    doc.on('beforeAllTransactions', beforeChange)
    this.#text.observe(afterChange)

    return () => {
      field.oninput = null
      doc.off('beforeAllTransactions', beforeChange)
      this.#text.unobserve(afterChange)
    }
  }

  #apply({ index, removed, inserted }: Edit): void {
    this.shared.doc.transact(() => {
      this.#text.delete(index, removed.length)
      this.#text.insert(index, inserted, { author: this.#author })
    })
    this.moveCaret(index + inserted.length)
  }

  /** Returns a position that stays behind the same character while the text changes. */
  #toRelativePosition(index: number): RelativePosition {
    return createRelativePositionFromTypeIndex(this.#text, index, -1)
  }

  #toIndex(position: RelativePosition): number | undefined {
    return createAbsolutePositionFromRelativePosition(position, this.shared.doc)?.index
  }
}

/** The name must not be the beginning of a longer word, as "Ada" is of "Adam". */
function startsWithName(line: string, name: string): boolean {
  return line.startsWith(name) && !/^[\p{L}\p{N}]/u.test(line.slice(name.length))
}

/**
 * Finds the one edit that turns the text into the field's value. It compares whole code points,
 * because Yjs cannot store half of an emoji.
 */
function findEdit(text: string, { value, selectionEnd }: HTMLTextAreaElement): Edit {
  const before = [...text]
  const after = [...value]

  // An edit ends at the caret, which tells us where a repeated letter was typed.
  const charsAfterCaret = [...value.slice(selectionEnd)].length
  for (let popped = 0; popped < charsAfterCaret && before.at(-1) === after.at(-1); popped++) {
    before.pop()
    after.pop()
  }

  // With the common end removed, what follows the common beginning is the edit.
  let start = 0
  while (start < before.length && before[start] === after[start]) {
    start++
  }

  return {
    index: before.slice(0, start).join('').length,
    removed: before.slice(start).join(''),
    inserted: after.slice(start).join(''),
  }
}
