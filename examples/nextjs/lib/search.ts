// A search index of all pages, which the webhook keeps up to date.
import type * as Y from 'yjs'
import { database } from './database.ts'

database.exec('CREATE TABLE IF NOT EXISTS pages (room TEXT PRIMARY KEY, text TEXT, changedAt INT)')

/** Stores the text of a room's notes. Without a document, it removes the room from the index. */
export function updateIndex(room: string, doc: Y.Doc | undefined): void {
  if (doc === undefined) {
    database.prepare('DELETE FROM pages WHERE room = ?').run(room)
    return
  }

  const text = textOf(doc.getXmlFragment('notes'))
  database.prepare('REPLACE INTO pages VALUES (?, ?, ?)').run(room, text, Date.now())
}

/** It imports only Yjs's types, or Next.js would load a second copy for the list of pages. */
function textOf(node: Y.XmlFragment | Y.XmlText | Y.XmlHook): string {
  if ('toDelta' in node) {
    const parts: { insert: unknown }[] = node.toDelta()
    return parts.map(({ insert }) => insert).join('')
  }

  return 'toArray' in node ? node.toArray().map(textOf).join(' ').trim() : ''
}

/** Finds the pages that this user may open, with the latest change first. */
export function searchPages(userId: string, query: string) {
  const search = database.prepare(`
    SELECT room, substr(text, max(1, instr(lower(text), lower(:query)) - 40), 200) AS excerpt
    FROM pages
    WHERE (room GLOB 'team/*' OR room = 'private/' || :userId)
      AND instr(lower(room || ' ' || text), lower(:query))
    ORDER BY changedAt DESC LIMIT 50`)

  return search.all({ userId, query }) as { room: string; excerpt: string }[]
}
