// What one user sees: the notes, the chat, and the other user's caret and pointer.

import { useLayoutEffect, useRef } from 'hono/jsx/dom'
import { handleSubmit, readField } from '../ui/form.tsx'
import { type Label, Pill } from '../ui/panel.tsx'
import type { AuthoredText } from './device/notes.ts'
import type { ChatMessage, User } from './device/user.ts'

interface WindowProps {
  readonly name: string
  /** Undefined until the user has connected. */
  readonly user: User | undefined
}

export function UserWindow({ name, user }: WindowProps) {
  const { tone, text } = describeConnection(user)
  const friend = user?.friend?.presence
  const pointer = friend?.pointer

  const sharePointer = ({ currentTarget, x, y }: PointerEvent) => {
    const box = (currentTarget as Element).getBoundingClientRect()
    user?.sharePointer({ x: (x - box.x) / box.width, y: (y - box.y) / box.height })
  }

  return (
    <section
      class="user"
      data-user={name}
      data-connection={tone}
      aria-label={`${name}’s window`}
      onPointerMove={sharePointer}
      onPointerLeave={() => user?.sharePointer(null)}
    >
      <header>
        <span class="avatar" aria-hidden="true">
          {name[0]}
        </span>
        <h3>{name}</h3>
        <Pill tone={tone}>{text}</Pill>
      </header>
      {user && <Editor user={user} />}
      {user && <Chat user={user} />}
      {pointer && (
        <span
          class="pointer"
          data-user={friend?.name}
          aria-hidden="true"
          style={{ left: `${pointer.x * 100}%`, top: `${pointer.y * 100}%` }}
        />
      )}
    </section>
  )
}

function describeConnection(user: User | undefined): Label {
  if (user === undefined) {
    return { tone: 'quiet', text: 'Not connected' }
  }

  if (user.room.state === 'online') {
    return { tone: 'good', text: 'Online' }
  }

  return user.friend?.via === 'direct'
    ? { tone: 'warning', text: 'Direct only' }
    : { tone: 'bad', text: 'Offline' }
}

/** A text area cannot colour its text, so a copy behind it shows the authors and the caret. */
function Editor({ user }: { user: User }) {
  const { notes } = user
  const { saved, error } = notes.shared
  const carets = notes.otherAuthors
    .filter((author) => user.canReach(author))
    .map((author) => ({ author, index: notes.findCaret(author) ?? 0 }))

  const field = useRef<HTMLTextAreaElement>(null)
  useLayoutEffect(() => notes.bind(field.current as HTMLTextAreaElement), [notes])

  const shareCaret = () => notes.moveCaret(field.current?.selectionEnd ?? 0)

  return (
    <div class="notes">
      <p class="caption">
        <b>Shared document</b>
        <span data-saved={error ? 'error' : saved}>{error?.message ?? describeSaving(user)}</span>
      </p>
      <div class="editor">
        <div aria-hidden="true">{notes.runs.map(highlight)} </div>
        {carets.map(({ author, index }) => (
          // The key changes with each move, which shows the fading name again.
          <div key={`${author} ${index}`} aria-hidden="true">
            <span>{notes.text.slice(0, index)}</span>
            <span class="caret" data-user={author} />
            <span>{notes.text.slice(index)}</span>
          </div>
        ))}
        <textarea
          ref={field}
          aria-label={`${user.name}’s notes`}
          maxLength={5_000}
          spellcheck={false}
          onKeyUp={shareCaret}
          onClick={shareCaret}
        />
      </div>
    </div>
  )
}

function describeSaving({ notes, room }: User): string {
  const { saved } = notes.shared
  if (saved === 'edge') {
    return 'Saved at the edge'
  }

  return saved === 'device' && room.state !== 'online' ? 'Saved on this device' : 'Saving…'
}

/** A run is a stretch of text with a single author. */
function highlight({ text, author }: AuthoredText) {
  return author === undefined ? <span>{text}</span> : <mark data-user={author}>{text}</mark>
}

function Chat({ user }: { user: User }) {
  const log = useRef<HTMLDivElement>(null)

  const last = user.messages.at(-1)
  useLayoutEffect(() => {
    // The log is laid out from the bottom, so this is where its newest message is.
    log.current?.scrollTo(0, 0)
  }, [last])

  function send(form: HTMLFormElement) {
    const text = readField(form, 'text')
    if (text !== '') {
      form.reset()
      void user.say(text)
    }
  }

  return (
    <div class="conversation">
      <p class="caption">
        <b>Chat</b>
      </p>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: a keyboard must be able to scroll it */}
      <div ref={log} role="log" tabIndex={0} aria-label={`${user.name}’s chat`}>
        <ol>
          {user.messages.map((message) => (
            <Bubble key={message.key} message={message} />
          ))}
        </ol>
      </div>
      <form onSubmit={handleSubmit(send)}>
        <input
          name="text"
          aria-label={`Message from ${user.name}`}
          placeholder={`Chat as ${user.name}`}
          maxLength={500}
          autocomplete="off"
          enterkeyhint="send"
        />
        <button type="submit" aria-label={`Send as ${user.name}`}>
          ↑
        </button>
      </form>
    </div>
  )
}

function Bubble({ message }: { message: ChatMessage }) {
  const { author, isOwn, text, via, error, picture } = message

  return (
    <li class={isOwn ? 'bubble own' : 'bubble'}>
      <p dir="auto">
        {!isOwn && <bdi>{author}</bdi>}
        <span>{text}</span>
        {picture && <img src={picture} alt="A postcard of mountains" width="220" height="70" />}
      </p>
      <small data-via={error ? 'error' : via}>{error ?? via ?? 'sending…'}</small>
    </li>
  )
}
