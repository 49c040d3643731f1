// Writing and showing text with photos, for the board, the chat and direct messages.
import { type FormEvent, useState } from 'react'
import type { Attachment } from 'waypost/attachments'
import { useAttachment } from 'waypost/react'
import { Icon, Problem, useAction } from './components.tsx'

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

interface ComposerProps {
  label: string
  submitLabel?: string
  disabled?: boolean
  /** The form keeps its content until the result has resolved, so a failure loses nothing. */
  onSend(text: string, photo?: File): unknown
  onTyping?: ((isTyping: boolean) => void) | undefined
}

export function Composer(props: ComposerProps) {
  const { label, submitLabel = 'Send', disabled, onSend, onTyping } = props
  const [file, setFile] = useState<File>()

  const [send, { isPending, error }] = useAction(async (form: HTMLFormElement) => {
    await onSend(String(new FormData(form).get('text')), file)

    form.reset()
    setFile(undefined)
    onTyping?.(false)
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
        <label className="button quiet picker" title="Attach a photo">
          <Icon name="photo" />
          <input
            type="file"
            accept="image/*"
            aria-label="Attach a photo"
            onChange={({ target }) => setFile(target.files?.[0])}
          />
        </label>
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
