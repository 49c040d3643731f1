// Shows why a page cannot be opened, for example if the edge has refused its room.
'use client'

export default function ErrorPage({ error, reset }: { error: Error; reset(): void }) {
  return (
    <main className="home">
      <h1>This page cannot be opened</h1>
      <p className="notice" role="alert">
        {error.message}
      </p>
      <button type="button" onClick={reset}>
        Try again
      </button>
    </main>
  )
}
