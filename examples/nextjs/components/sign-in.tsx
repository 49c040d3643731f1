// The form for signing in and for creating an account. Neither reloads the page.
'use client'
import { useRouter } from 'next/navigation'
import { type SubmitEvent, useState, useTransition } from 'react'
import { authClient } from '@/lib/auth-client.ts'

export function SignIn() {
  const router = useRouter()
  const [isNew, setIsNew] = useState(false)
  const [problem, setProblem] = useState<string>()
  const [isPending, startTransition] = useTransition()
  const title = isNew ? 'Create an account' : 'Sign in'

  function submit(event: SubmitEvent<HTMLFormElement>) {
    event.preventDefault()
    const form = new FormData(event.currentTarget)
    const account = { email: `${form.get('email')}`, password: `${form.get('password')}` }
    const request = isNew
      ? authClient.signUp.email({ ...account, name: `${form.get('name')}` })
      : authClient.signIn.email(account)

    startTransition(async () => {
      const { error } = await request.catch((error: Error) => ({ error }))
      setProblem(error ? (error.message ?? 'The server could not sign you in.') : undefined)

      if (!error) {
        router.refresh()
      }
    })
  }

  return (
    <main className="sign-in">
      <p className="brand">Notebook</p>
      <form className="card" method="post" onSubmit={submit}>
        <h1>{title}</h1>
        <p>Write and draw with your team.</p>
        {isNew && (
          <label>
            Name <input name="name" autoComplete="name" required maxLength={30} />
          </label>
        )}
        <label>
          Email <input name="email" type="email" autoComplete="email" required />
        </label>
        <label>
          Password
          <input
            name="password"
            type="password"
            autoComplete={isNew ? 'new-password' : 'current-password'}
            required
            minLength={8}
          />
        </label>
        {problem && (
          <p className="notice" role="alert">
            {problem}
          </p>
        )}
        <button type="submit" className="primary" disabled={isPending}>
          {title}
        </button>
      </form>
      <button type="button" onClick={() => setIsNew(!isNew)}>
        {isNew ? 'I have an account' : 'I am new here'}
      </button>
    </main>
  )
}
