//! Decompresses archives, in all formats that k3s reads.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _};
use std::path::Path;

/// The endings of archives. The first bytes of a file decide how it is read.
pub const ENDINGS: [&str; 9] =
    [".tar", ".tar.gz", ".tgz", ".tar.zst", ".tzst", ".tar.bz2", ".tbz", ".tbz2", ".tar.lz4"];

/// The file itself, or a nameless file in `scratch_dir` with its decompressed contents.
pub fn open_plain(path: &Path, scratch_dir: &Path) -> io::Result<File> {
    let mut file = BufReader::new(File::open(path)?);
    let mut decoder: Box<dyn Read> = match file.fill_buf()? {
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
        // pzstd begins with a skippable frame (RFC 8878, section 3.1.2).
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            Box::new(zstd::Decoder::with_buffer(file)?)
        }
        [b'B', b'Z', b'h', ..] => Box::new(bzip2::bufread::MultiBzDecoder::new(file)),
        [0x04, 0x22, 0x4d, 0x18, ..] | [0x02, 0x21, 0x4c, 0x18, ..] => {
            Box::new(lz4_flex::frame::FrameDecoder::new(file))
        }
        [0xfd, b'7', b'z', b'X', b'Z', ..] => return Err(io::Error::other("xz is not supported; decompress it first")),
        _ => return file.rewind().map(|()| file.into_inner()),
    };
    let mut plain = tempfile::tempfile_in(scratch_dir)?;
    // The decoder of lz4 reports an end after each frame.
    while io::copy(&mut decoder, &mut plain)? > 0 {}
    plain.rewind()?;
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn all_frames_of_each_format_are_read() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        gzip.write_all(b"ab").and(bzip2.write_all(b"ab")).and(lz4.write_all(b"ab")).expect("packed");
        let zstd = zstd::encode_all(&b"ab"[..], 1);
        for frame in [Ok(b"ab".to_vec()), gzip.finish(), bzip2.finish(), lz4.finish().map_err(Into::into), zstd] {
            let path = directory.path().join("archive");
            std::fs::write(&path, frame.expect("packed").repeat(2)).expect("written");
            assert_eq!(open_plain(&path, directory.path()).and_then(io::read_to_string).expect("read"), "abab");
        }
    }
}
