import { freePort, host } from '../../support/free-port.js'
import { readText } from '../../support/paths.js'
import { isRoot, requirePackage } from '../debian.js'
import type { Site } from '../tryton/site.js'

const modules = ['mpm_event', 'authz_core', 'proxy', 'proxy_http', 'proxy_balancer', 'lbmethod_byrequests']

/** Starts Apache with apache.conf before these nodes. Returns its URL. */
export const startApache = async (site: Site, nodes: readonly string[]): Promise<string> => {
  const port = await freePort()
  const text = readText('test/interop/client-programs/apache.conf')
    .replace('127.0.0.1:8080', `${host}:${port}`)
    .replace(/^.*127\.0\.0\.1:740(\d).*\n/gm, (line, i) => {
      const node = nodes[Number(i)]
      return node === undefined ? '' : line.replace(`http://127.0.0.1:740${i}`, node)
    })
  const load = [...modules, 'slotmem_shm'].map(
    (name) => `LoadModule ${name}_module /usr/lib/apache2/modules/mod_${name}.so`,
  )
  const own = [
    `ServerName ${host}`,
    `ServerRoot ${site.folder}`,
    `DefaultRuntimeDir ${site.folder}`,
    `PidFile ${site.folder}/apache.pid`,
    `ErrorLog ${site.folder}/apache.log`,
    // 512 requests at a time: each poll and each stream takes one.
    'ServerLimit 8',
    'ThreadsPerChild 64',
    'MaxRequestWorkers 512',
    ...(isRoot ? ['User www-data', 'Group www-data'] : []),
  ]
  const file = site.write('apache.conf', [...load, ...own, text].join('\n'))
  await site.start({ name: 'apache', file: requirePackage('apache2-bin'), args: ['-DFOREGROUND', '-f', file] }, port)
  return `http://${host}:${port}`
}
