// Lists and searches the pages. The server renders this from its own database.
import Form from 'next/form'
import Link from 'next/link'
import { redirect } from 'next/navigation'
import { getLogin } from '@/lib/auth.ts'
import { searchPages } from '@/lib/search.ts'

const teamPath = (name: string) => `/team/${encodeURIComponent(name)}`

async function openPage(form: FormData) {
  'use server'
  redirect(teamPath(`${form.get('name')}`.trim()))
}

interface Props {
  searchParams: Promise<Record<string, string | string[] | undefined>>
}

export default async function Home({ searchParams }: Props) {
  const login = await getLogin()
  if (login === null) {
    return null
  }

  const query = `${(await searchParams).q ?? ''}`
  const pages = searchPages(login.user.id, query)

  return (
    <main className="home">
      <h1>Pages</h1>
      <div className="forms">
        <Form action="/" role="search">
          <input
            type="search"
            name="q"
            defaultValue={query}
            aria-label="Search"
            placeholder="Search all notes"
          />
          <button type="submit">Search</button>
        </Form>
        <form action={openPage}>
          <input
            name="name"
            required
            maxLength={40}
            pattern=".*[^\s.].*"
            aria-label="New page"
            placeholder="Name a new page"
          />
          <button type="submit" className="primary">
            Create
          </button>
        </form>
      </div>
      <ul className="pages">
        {pages.map(({ room, excerpt }) => {
          const name = room.startsWith('team/') ? room.slice('team/'.length) : undefined
          return (
            <li key={room}>
              <Link className="card" href={name ? teamPath(name) : '/private'}>
                <h2>{name ?? 'Your private page'}</h2>
                <p>{excerpt}</p>
              </Link>
            </li>
          )
        })}
      </ul>
      {pages.length === 0 && (
        <p className="empty">
          {query
            ? `No page contains “${query}”.`
            : 'Create a page. It is listed here once someone has written or drawn in it.'}
        </p>
      )}
    </main>
  )
}
