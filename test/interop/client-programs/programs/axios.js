import axios from 'axios'
import { http } from './loops.js'

const options = { headers: { 'content-type': 'application/json' }, responseType: 'text', transformResponse: [(x) => x] }

http(async (url, body) => {
  const { status, data } = await axios.post(url, body, options)
  return { status, text: data }
})
