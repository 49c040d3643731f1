// A private document with a TipTap editor. Unlike the room's document, it has a list of members,
// and its owner decides who is on it.
import { Editor } from '@tiptap/core'
import Collaboration from '@tiptap/extension-collaboration'
import Caret from '@tiptap/extension-collaboration-caret'
import StarterKit from '@tiptap/starter-kit'
import { useEffect, useRef } from 'react'
import {
  type DocumentMember,
  getAwareness,
  type PrivateDocument,
  type Role,
} from 'waypost/documents'
import { usePrivateDocument } from 'waypost/react'
import { Avatar, Heading, Problem, useAction } from './components.tsx'
import { person, TEAM } from './team.ts'

const SAVED = { memory: 'Saving…', device: 'Saved on this device', edge: 'Saved' }
const ROLES = { admin: 'Owner', write: 'Can edit', read: 'Can read' }

export function DocumentView({
  nameOrUrl,
  title,
  me,
}: {
  nameOrUrl: string
  title: string
  me: string
}) {
  // Without Suspense, a new document can be written offline, before the edge has confirmed that it
  // is empty. Text that turns out to exist is merged with ours.
  const page = usePrivateDocument(nameOrUrl, { suspend: false })
  if (page === undefined || (page.state === 'loading' && page.role === undefined)) {
    return <Heading title={title}>Opening…</Heading>
  }

  const { state, error, role, saved } = page
  const members = page.members.list()
  const isClosed = state === 'closed'
  const isOpening = state === 'loading' && saved === 'edge'

  return (
    <>
      <Heading title={title}>{isClosed ? 'Closed' : isOpening ? 'Opening…' : SAVED[saved]}</Heading>
      <Problem error={error?.code === 'edge-unreachable' ? undefined : error} />
      <div className="document">
        <TextEditor
          page={page}
          me={me}
          isEditable={!isClosed && role !== undefined && role !== 'read'}
        />
        {!isClosed && members.length > 0 && (
          <Members page={page} members={members} isAdmin={role === 'admin'} />
        )}
      </div>
    </>
  )
}

function TextEditor({
  page,
  me,
  isEditable,
}: {
  page: PrivateDocument
  me: string
  isEditable: boolean
}) {
  const element = useRef<HTMLDivElement>(null)

  useEffect(() => {
    const { name, color } = person(me)
    const editor = new Editor({
      element: element.current,
      editable: isEditable,
      editorProps: {
        attributes: { role: 'textbox', 'aria-label': 'Document', 'aria-multiline': 'true' },
      },
      extensions: [
        StarterKit.configure({ undoRedo: false }), // Collaboration has its own undo.
        Collaboration.configure({ document: page.doc }),
        Caret.configure({ provider: { awareness: getAwareness(page) }, user: { name, color } }),
      ],
    })

    return () => editor.destroy()
  }, [page, me, isEditable])

  return (
    <div data-anchor={page.id}>
      <div ref={element} />
    </div>
  )
}

function Members({
  page,
  members,
  isAdmin,
}: {
  page: PrivateDocument
  members: DocumentMember[]
  isAdmin: boolean
}) {
  const [change, { isPending, error }] = useAction((action: () => Promise<unknown>) => action())
  const others = TEAM.filter(({ id }) => !members.some(({ userId }) => userId === id))

  const add = (form: FormData) =>
    change(() => page.members.add({ userId: String(form.get('userId')) }, form.get('role') as Role))

  return (
    <section className="card stack" aria-label="Members">
      <h2>Members</h2>
      <ul className="stack">
        {members.map(({ id, userId, role }) => (
          <li key={id} className="row">
            <Avatar userId={userId} />
            <span className="grow">
              {person(userId).name}
              <br />
              <small>{ROLES[role]}</small>
            </span>
            {isAdmin && role !== 'admin' && (
              <button
                type="button"
                className="quiet danger"
                aria-label={`Remove ${person(userId).name}`}
                disabled={isPending}
                onClick={() => change(() => page.members.remove(id))}
              >
                Remove
              </button>
            )}
          </li>
        ))}
      </ul>
      {isAdmin && others.length > 0 && (
        <form className="stack" action={add}>
          <div className="row">
            <select name="userId" className="grow" aria-label="Person">
              {others.map(({ id, name }) => (
                <option key={id} value={id}>
                  {name}
                </option>
              ))}
            </select>
            <select name="role" aria-label="Role">
              <option value="write">{ROLES.write}</option>
              <option value="read">{ROLES.read}</option>
            </select>
          </div>
          <button type="submit" className="primary" disabled={isPending}>
            Share
          </button>
        </form>
      )}
      <Problem error={error}>
        {error?.code === 'key-changed' && 'Approve the new key in your direct messages.'}
      </Problem>
    </section>
  )
}
