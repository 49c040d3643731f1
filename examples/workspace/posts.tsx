// Writing and showing text with photos, for the board, the chat and direct messages.
import { type FormEvent, useState } from 'react'
import type { Attachment } from 'waypost/attachments'
import { useAttachment } from 'waypost/react'
import { Avatar, Empty, Icon, Problem, timeOf, useAction } from './components.tsx'
import { person } from './team.ts'

export interface Message {
  readonly id: string
  readonly from: string
  readonly text: string
  readonly sentAt: number
  readonly photo?: Attachment | undefined
  readonly note?: string | undefined
}

/** Downloads and decrypts a photo. An `Attachment` is only a small reference to it. */
export function Photo({ photo }: { photo: Attachment }) {
  const [url, status] = useAttachment(photo)
  const { progress, isWaitingForEdge, isWaitingForUpload, error, retry } = status

  if (error) {
    return (
      <Problem error={error}>
        <button type="button" onClick={retry}>
          Try again
        </button>
      </Problem>
    )
  }

  if (isWaitingForEdge) {
    return <small>This photo will appear when you are online.</small>
  }

  if (isWaitingForUpload) {
    return <small>This photo will appear when its sender has uploaded it.</small>
  }

  if (url === undefined) {
    return <progress value={progress} aria-label={photo.name} />
  }

  return <img className="photo" src={url} alt={photo.name} />
}

interface MessagesProps {
  messages: readonly Message[] | undefined
  empty: string
  /** Lets everyone's cursor point at the messages. */
  isShared?: boolean
}

export function Messages({ messages, empty, isShared }: MessagesProps) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users must be able to scroll the log
    <div className="log" role="log" aria-label="Messages" tabIndex={0}>
      {!messages?.length && <Empty icon="chat">{messages ? empty : 'Loading…'}</Empty>}
      <ul className="stack">
        {messages?.map(({ id, from, text, sentAt, photo, note }) => (
          <li key={id} className="post row" data-anchor={isShared ? id : undefined}>
            <Avatar userId={from} />
            <div className="grow">
              <b>{person(from).name}</b>{' '}
              <small>{[timeOf(sentAt), note].filter(Boolean).join(' · ')}</small>
              <p>{text}</p>
              {photo && <Photo photo={photo} />}
            </div>
          </li>
        ))}
      </ul>
    </div>
  )
}

interface ComposerProps {
  label: string
  submitLabel?: string
  disabled?: boolean
  takesPhotos?: boolean
  /** The form keeps its content until the result has resolved, so a failure loses nothing. */
  onSend(text: string, photo?: File): unknown
  onTyping?(isTyping: boolean): void
}

export function Composer(props: ComposerProps) {
  const { label, submitLabel = 'Send', disabled, takesPhotos, onSend, onTyping } = props
  const [file, setFile] = useState<File>()

  const [send, { isPending, error }] = useAction(async (form: HTMLFormElement) => {
    await onSend(String(new FormData(form).get('text')), file)

    form.reset()
    setFile(undefined)
  })

  const onSubmit = (event: FormEvent<HTMLFormElement>) => {
    event.preventDefault()
    send(event.currentTarget)
  }

  return (
    <form className="composer stack" onSubmit={onSubmit}>
      <div className="row">
        <input
          name="text"
          className="grow"
          aria-label={label}
          placeholder={label}
          autoComplete="off"
          maxLength={4000}
          required={file === undefined}
          onChange={({ target }) => onTyping?.(target.value !== '')}
          onBlur={() => onTyping?.(false)}
        />
        {takesPhotos && (
          <label className="button quiet picker" title="Attach a photo">
            <Icon name="photo" />
            <input
              type="file"
              accept="image/*"
              aria-label="Attach a photo"
              onChange={({ target }) => setFile(target.files?.[0])}
            />
          </label>
        )}
        <button type="submit" className="primary" disabled={disabled || isPending}>
          {submitLabel}
        </button>
      </div>
      {file && (
        <small className="grow">
          {isPending ? `Uploading ${file.name}…` : `With ${file.name}`}
        </small>
      )}
      <Problem error={error} />
    </form>
  )
}
