// A page in a room that everyone with an account may enter.
import { SharedPage } from '@/components/shared-page.tsx'

interface Props {
  params: Promise<{ name: string }>
}

export default async function TeamPage({ params }: Props) {
  const name = decodeURIComponent((await params).name)
  return <SharedPage title={name} roomName={`team/${name}`} />
}
