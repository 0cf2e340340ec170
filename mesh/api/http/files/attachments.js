// The files of a task. Their content is never interpreted: images are decoded to pixels, and text stays text.

import { download, upload } from './api.js';
import { button, h, island, notify, saveFile, showError } from './dom.js';
import { bytes, plural, time } from './format.js';
import { need } from './rights.js';
import { written } from './router.js';

const IMAGES = new Set(['image/png', 'image/jpeg', 'image/gif', 'image/webp']);
const IMAGE_BYTES_MAX = 10 * 1024 * 1024;
const TEXT_BYTES_MAX = 64 * 1024;
const PREVIEWS_MAX = 20;
const PREVIEW_PIXELS_MAX = 1600;

/** Whether a file is an attachment, and not one of the logs, patches or bundles that workers store. */
export const isAttachment = ({ role }) => !['log', 'patch', 'check', 'bundle'].includes(role);

export const attachments = (task, files) => [
  files.length === 0 && h('p.none', {}, 'No files are attached.'),
  files.toReversed().map((file, index) => h('div.file', { 'data-key': file.id },
    h('div.file-title', {}, h('code', {}, file.name), h('span.meta', {}, `${file.discarded ? 'of a discarded run, ' : ''}${bytes(file.size)}, ${file.by}, `, time(file.at)),
      file.state === 'available'
        ? button('', 'downloadFile', 'Download', { file: file.id, name: file.name }, { 'aria-label': `Download ${file.name}` })
        : h('span.meta', {}, file.state)),
    file.state === 'available' && index < PREVIEWS_MAX && preview(file))),
  h('label.upload', { 'data-key': 'upload', 'data-needs': need('attach', task.id) }, 'Attach files', h('input', { type: 'file', multiple: true, 'data-change': 'attach', 'data-node': task.id })),
];

export const isImage = ({ type, size }) => IMAGES.has(type) && size <= IMAGE_BYTES_MAX;

export async function picture(content, name) {
  const image = await createImageBitmap(content);
  const scale = Math.min(1, PREVIEW_PIXELS_MAX / Math.max(image.width, image.height));
  const canvas = h('canvas', { width: Math.ceil(image.width * scale), height: Math.ceil(image.height * scale), role: 'img', 'aria-label': name });
  canvas.getContext('2d').drawImage(image, 0, 0, canvas.width, canvas.height);
  image.close();
  return canvas;
}

export function preview({ id, name, size, media_type: type }) {
  if (isImage({ type, size })) {
    return island('div.preview', id, async (element) => element.append(await picture(await download(id), name)));
  }
  const isText = type.startsWith('text/') || type === 'application/json';
  return isText && size <= TEXT_BYTES_MAX && island('div', id, async (element) =>
    element.append(h('pre.output', { tabindex: '0' }, await (await download(id)).text())));
}

async function uploadAll(node, files) {
  for (const file of files) await upload(node, file);
  notify(`${plural(files.length, 'file')} attached`);
  written();
}

export const actions = {
  downloadFile: async ({ dataset }) => saveFile(dataset.name, [await download(dataset.file)]),
  /** It does not wait for the upload, since a control ignores what is chosen while its action runs. */
  attach(input) {
    uploadAll(input.dataset.node, [...input.files]).catch(showError);
    input.value = '';
  },
};
