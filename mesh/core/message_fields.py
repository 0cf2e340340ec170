"""The types of fields that the messages of several protocols have; see `message_codec`."""

from typing import Annotated, Literal

from capability.entry import LANE_DATA, SignedHeader, decode_signed_header
from capability.ids import ID_BYTES
from capability.keys import SIGNATURE_BYTES
from mesh.core.message_codec import Codec, Size
from mesh.core.regions import REGION_BYTES_MAX

type Hash = Annotated[bytes, Size(ID_BYTES, ID_BYTES)]
type OptionalHash = Hash | Literal[b""]
type Signature = Annotated[bytes, Size(SIGNATURE_BYTES, SIGNATURE_BYTES)]
type Lane = Annotated[int, Size(most=LANE_DATA)]
type Region = Annotated[str, Size(most=REGION_BYTES_MAX)]
type EntryHeader = Annotated[SignedHeader, Codec(decode_signed_header, SignedHeader.value)]
